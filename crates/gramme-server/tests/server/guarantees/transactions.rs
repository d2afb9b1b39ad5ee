//! Commands over several keys, pipelines and transactions, with clients at different nodes.

use super::{RACES, call, healthy_and_with_a_node_down, race, receive, send, sorted};

#[test]
fn no_client_sees_half_of_a_command_over_several_keys() {
    healthy_and_with_a_node_down(|clients| {
        call(&mut clients[0], "MSET a - b - c - d -");
        for _ in 0..RACES {
            let [_, _, values] =
                race(clients, ["MSET a x b x c x d x", "MSET d y c y b y a y", "MGET a b c d"]);
            assert!(["[- - - -]", "[x x x x]", "[y y y y]"].contains(&&*values), "{values}");
            let values = call(&mut clients[2], "MGET a b c d");
            assert!(["[x x x x]", "[y y y y]"].contains(&&*values), "{values}");
        }
    });
}

#[test]
fn a_key_that_two_clients_rename_gets_one_new_name() {
    healthy_and_with_a_node_down(|clients| {
        for n in 0..RACES {
            call(&mut clients[0], &format!("SET old{n} value"));
            let exists = format!("EXISTS old{n} ann{n} bob{n}");
            let replies =
                race(clients, [&format!("RENAME old{n} ann{n}"), &format!("RENAME old{n} bob{n}"), &exists]);
            assert_eq!(sorted(replies), ["+OK", "-ERR no such key", ":1"]);
        }
    });
}

#[test]
fn other_clients_see_the_writes_of_a_pipeline_in_order() {
    // The extra fields make the first write the slower one.
    let more_fields = (0..300).map(|field| format!("{field} 1")).collect::<Vec<_>>().join(" ");
    healthy_and_with_a_node_down(|[producer, worker, _]| {
        for n in 0..RACES / 2 {
            let pipeline = format!("HSET job{n} data ready {more_fields}; SET latest {n}");
            send(producer, &pipeline);
            while call(worker, "GET latest") != n.to_string() {}
            assert_eq!(call(worker, &format!("HGET job{n} data")), "ready");
            assert_eq!(receive(producer, &pipeline), "+OK");
        }
    });
}

#[test]
fn no_client_sees_half_of_a_transaction() {
    healthy_and_with_a_node_down(|clients| {
        call(&mut clients[0], "MSET ann 100 bob 100");
        let pay = |from: &str, to: &str, amount: u32| {
            format!("MULTI; DECRBY {from} {amount}; INCRBY {to} {amount}; EXEC")
        };
        for _ in 0..RACES {
            for balances in race(clients, [pay("ann", "bob", 1), pay("bob", "ann", 3), "MGET ann bob".into()])
            {
                let numbers =
                    balances.split(|c: char| !c.is_ascii_digit()).filter_map(|n| n.parse::<u32>().ok());
                assert_eq!(numbers.sum::<u32>(), 200, "{balances}");
            }
        }
        assert_eq!(call(&mut clients[1], "GET ann"), (100 + 2 * RACES).to_string());
    });
}

/// Regression test: each of these commands used to split its transaction into two commits.
#[test]
fn no_client_sees_half_of_a_transaction_that_flushes_or_lists() {
    healthy_and_with_a_node_down(|clients| {
        call(&mut clients[0], "MSET a - b -");
        for command in
            ["FLUSHDB", "FLUSHALL", "DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "INFO cluster", "ACL WHOAMI"]
        {
            for n in 0..RACES / 4 {
                let write = format!("MULTI; SET a {n}; {command}; SET a {n}; SET b {n}; EXEC");
                let [written, first, second] = race(clients, [&*write, "MGET a b", "MGET b a"]);
                assert!(written.ends_with("+OK +OK]"), "{command}: {written}");
                for values in [first, second] {
                    let (a, b) = values.trim_matches(['[', ']']).split_once(' ').unwrap();
                    assert!(a == b && a != "(nil)", "{command}: {values}");
                }
            }
        }
    });
}

#[test]
pub(crate) fn of_transactions_that_watch_the_same_keys_one_runs_whole() {
    healthy_and_with_a_node_down(|clients| {
        let names = ["ann", "bob", "cat"];
        for _ in 0..RACES {
            assert_eq!(race(clients, ["WATCH a b"; 3]), ["+OK"; 3]);
            let replies = race(clients, names.map(|name| format!("MULTI; SET a {name}; SET b {name}; EXEC")));
            assert_eq!(sorted(replies.clone()), ["(nil)", "(nil)", "[+OK +OK]"]);
            let winner = names[replies.iter().position(|reply| reply != "(nil)").unwrap()];
            assert_eq!(call(&mut clients[0], "MGET a b"), format!("[{winner} {winner}]"));
        }
    });
}

#[test]
fn a_watched_key_counts_though_the_transaction_does_not_write_it() {
    healthy_and_with_a_node_down(|clients| {
        for n in 0..RACES {
            race(clients, [format!("WATCH bob{n}"), format!("WATCH ann{n}")]);
            let replies = race(clients, ["ann", "bob"].map(|name| format!("MULTI; SET {name}{n} 1; EXEC")));
            assert_eq!(sorted(replies), ["(nil)", "[+OK]"]);
        }
    });
}
