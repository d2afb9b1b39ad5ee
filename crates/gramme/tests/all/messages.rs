//! The command line's error messages, for wrong usage and for unreachable nodes.

use std::process::Output;

fn gramme(arguments: &[&str]) -> Output {
    crate::local::gramme(arguments).env("GRAMME_NODE", "http://127.0.0.1:1").output().unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

#[test]
fn every_failure_is_one_sentence_with_an_exit_code_that_scripts_can_tell_apart() {
    let cases: &[(&[&str], i32, &str)] = &[
        (
            &["get", "carts", "u42"],
            1,
            "gramme: no node could be reached (http://127.0.0.1:1: connection refused): start a cluster with `gramme dev`, or name a node with --node or GRAMME_NODE",
        ),
        (
            &["get", "no/bucket", "k"],
            2,
            "gramme: the bucket name is not valid: use 1 to 64 of a-z A-Z 0-9 _ - . and do not begin with a dot",
        ),
        (&["get", "b", ""], 2, "gramme: the key is empty: a key has 1 to 1024 bytes"),
        (
            &["get", "b", "k", "--node", "ftp://x:1"],
            2,
            "gramme: \"ftp://x:1\" is no node address (ftp is not spoken here): write http://host:port",
        ),
        (
            &["import", "data", "--bucket", "b", "--key", "k"],
            2,
            "gramme: cannot infer the format from the file name: add --format tsv, csv, jsonl or entries",
        ),
        (
            &["import", "/nowhere.tsv", "--bucket", "b", "--key", "k"],
            1,
            "gramme: cannot read /nowhere.tsv: No such file or directory (os error 2)",
        ),
        (
            &["put", "carts", "u42"],
            2,
            "gramme: there is no value for carts/u42: write it after the key, \"\" for an empty one, or pipe it to stdin",
        ),
        (&["import", "b.csv", "--bucket", "b", "--columns", "a,a"], 2, "gramme: --columns names \"a\" twice"),
        (&["export", "b", "--columns", "a,b,a"], 2, "gramme: --columns names \"a\" twice"),
        (&["bucket", "set", "b", "r"], 2, "gramme: \"r\" is not a setting: write NAME=VALUE, such as r=one"),
        (
            &["dev", "status", "--dir", "/nowhere"],
            1,
            "gramme: no `gramme dev` runs on /nowhere: start it there, or name its directory with --dir",
        ),
        (
            &["server", "--config", "/nowhere.toml"],
            2,
            "gramme: the settings file /nowhere.toml cannot be read: No such file or directory (os error 2)",
        ),
        (
            &["doctor", "--data", "/nowhere"],
            2,
            "gramme: /nowhere is not a directory: give a node's storage.data_dir",
        ),
        (
            &["dev", "add", "--dir", "/nowhere"],
            1,
            "gramme: no `gramme dev` runs on /nowhere: start it there, or name its directory with --dir",
        ),
        (
            &["dev", "add", "--zone", "a\nb", "--dir", "/nowhere"],
            2,
            "gramme: \"a\\nb\" names no zone: use 1 to 240 bytes of text on one line",
        ),
        (
            &["dev", "remove", "1", "--dir", "/nowhere"],
            1,
            "gramme: no `gramme dev` runs on /nowhere: start it there, or name its directory with --dir",
        ),
        (
            &["cluster", "join", "n4"],
            1,
            "gramme: no node could be reached (http://127.0.0.1:1: connection refused): start a cluster",
        ),
        (
            &["cluster", "commit", "8f3c"],
            2,
            "gramme: \"8f3c\" is not a plan hash: write at least the first 8 of the 32 hexadecimal digits that `gramme cluster plan` shows",
        ),
        (
            &["cluster", "commit", "8f3c01d2", "--wait"],
            1,
            "gramme: no node could be reached (http://127.0.0.1:1: connection refused): start a cluster",
        ),
        (
            &["cluster", "force-commit", "8f3c01d2"],
            2,
            "gramme: a forced commit skips consensus and starts a lineage that fences the old one, so if both halves of the cluster are alive they split permanently: if a majority of the members will never come back, add --yes-majority-is-lost",
        ),
        (
            &["transfers", "--watch"],
            1,
            "gramme: no node could be reached (http://127.0.0.1:1: connection refused): start a cluster",
        ),
        (
            &["transfers", "pause"],
            1,
            "gramme: no node could be reached (http://127.0.0.1:1: connection refused): start a cluster",
        ),
        (&["cluster", "show", "/dev/null"], 1, "gramme: the cluster file /dev/null is corrupt"),
    ];
    for (arguments, code, expected) in cases {
        let output = gramme(arguments);
        let message = stderr(&output);
        assert!(
            message.starts_with(expected) && message.lines().count() == 1,
            "gramme {}: {message}",
            arguments.join(" ")
        );
        assert_eq!(output.status.code(), Some(*code), "gramme {}", arguments.join(" "));
        assert!(output.stdout.is_empty());
    }
}

#[test]
fn commands_have_the_names_that_people_try() {
    let help = gramme(&["help", "put"]);
    assert_eq!((help.status.code(), help.stdout), (Some(0), gramme(&["put", "--help"]).stdout));
    for command in [
        &["set", "carts", "u42", "pen"][..],
        &["delete", "carts", "u42"],
        &["rm", "carts", "u42"],
        &["list", "carts"],
    ] {
        let message = stderr(&gramme(command));
        assert!(message.starts_with("gramme: no node could be reached"), "{command:?}: {message}");
    }
}

#[test]
fn an_order_to_a_local_cluster_names_its_directory_before_or_after_the_verb() {
    let expected =
        "gramme: no `gramme dev` runs on /nowhere: start it there, or name its directory with --dir\n";
    assert_eq!(stderr(&gramme(&["dev", "--dir", "/nowhere", "kill", "2"])), expected);
    assert_eq!(stderr(&gramme(&["dev", "kill", "2", "--dir", "/nowhere"])), expected);
    let refused = gramme(&["dev", "--nodes", "5", "kill", "2"]);
    assert!(stderr(&refused).contains("leave them out of a command"), "{}", stderr(&refused));
}

#[test]
fn usage_lines_ask_only_for_what_is_missing() {
    let refused = stderr(&gramme(&["get", "carts"]));
    assert!(refused.contains("Usage: gramme get") && !refused.contains("--node"), "{refused}");
}

#[test]
fn a_compressed_file_is_answered_with_how_to_unpack_it() {
    let temp = tempfile::tempdir().unwrap();
    let file = temp.path().join("rows.csv.gz");
    std::fs::write(&file, b"\x1f\x8b\x08\0\0\0").unwrap();
    let refused = gramme(&["import", file.to_str().unwrap(), "--bucket", "b", "--key", "id"]);
    assert!(stderr(&refused).contains("`zcat FILE | gramme import - --format csv"), "{}", stderr(&refused));
}

#[test]
fn a_file_that_can_be_read_in_two_ways_is_refused_before_anything_is_stored() {
    let temp = tempfile::tempdir().unwrap();
    let file = temp.path().join("parts.csv");
    std::fs::write(&file, "id,size\n1,\"5 inch\n2,7\n").unwrap();
    let refused = gramme(&["import", file.to_str().unwrap(), "--bucket", "parts", "--key", "id"]);
    let expected = "line 2: the quote that begins field 2 is never closed; nothing was stored";
    assert_eq!(stderr(&refused), format!("gramme: {}: {expected}\n", file.display()));
}

#[test]
fn a_home_that_the_shell_left_as_it_is_makes_no_directory() {
    let refused = gramme(&["dev", "--dir=~/shop"]);
    assert!(stderr(&refused).contains("the shell did not expand the ~"), "{}", stderr(&refused));
}

#[test]
fn a_node_that_asks_to_join_is_named_once_and_for_ever() {
    let temp = tempfile::tempdir().unwrap();
    let file = temp.path().join("gramme.toml");
    std::fs::write(&file, "[node]\nname = \"late\"\n").unwrap();
    let start = |flags: &[&str]| gramme(&[&["server", "--config", file.to_str().unwrap()], flags].concat());
    for (flags, expected) in [
        (&[][..], "gramme: node.id is missing"),
        (&["--jion", "127.0.0.1:1"], "error: unexpected argument '--jion' found"),
        (&["--join", "n1"], "gramme: command line: cluster.seeds is \"n1\": write host:port"),
    ] {
        let refused = start(flags);
        assert_eq!(refused.status.code(), Some(2));
        assert!(stderr(&refused).starts_with(expected), "{}", stderr(&refused));
    }
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "[node]\nname = \"late\"\n");

    // The node has no cluster file yet, and reports that.
    let message = stderr(&start(&["--join", "127.0.0.1:1", "--join", "127.0.0.1:2"]));
    assert!(
        message.starts_with("gramme: this node's id is now ") && message.contains("there is no cluster file"),
        "{message}"
    );
    let text = std::fs::read_to_string(&file).unwrap();
    let id = message["gramme: this node's id is now ".len()..].split([' ', ':']).next().unwrap();
    assert_eq!(text, format!("[node]\nid = \"{id}\"\nname = \"late\"\n"));
    let again = stderr(&start(&["--join", "127.0.0.1:1"]));
    assert!(!again.contains("this node's id") && again.contains("there is no cluster file"), "{again}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), text);
}

#[test]
fn a_key_column_that_is_not_there_is_answered_with_those_that_are() {
    let temp = tempfile::tempdir().unwrap();
    let file = temp.path().join("rows.tsv");
    std::fs::write(&file, "name\tversion\nx\t1\n").unwrap();
    let output = gramme(&["import", file.to_str().unwrap(), "--bucket", "b", "--key", "id"]);
    assert!(
        stderr(&output).contains("there is no column \"id\" to take keys from: the file has name, version")
    );
}

#[test]
fn a_cluster_is_made_once_with_a_sound_directory_for_each_node() {
    let temp = tempfile::tempdir().unwrap();
    let list = temp.path().join("nodes.toml");
    let mut text = String::new();
    for node in 1..=4 {
        text.push_str(&format!(
            "[[node]]\nname = \"n{node}\"\naddress = \"127.0.0.{node}:7402\"\nhttp = \"127.0.0.{node}:7400\"\nzone = \"z{}\"\n",
            node % 2
        ));
    }
    std::fs::write(&list, &text).unwrap();
    let out = temp.path().join("shop");
    let init = ["cluster", "init", "--nodes", list.to_str().unwrap(), "--out", out.to_str().unwrap()];
    let output = gramme(&init);
    assert!(output.status.success(), "{}", stderr(&output));
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.contains("4 nodes, N=3, 256 partitions") && stdout.contains("25.0%"), "{stdout}");
    let files: Vec<Vec<u8>> =
        (1..=4).map(|node| std::fs::read(out.join(format!("n{node}/cluster.gramme"))).unwrap()).collect();
    assert!(files.iter().all(|file| file == &files[0]), "all nodes have the same cluster file");
    for node in 1..=4 {
        let checked =
            gramme(&["config", "check", out.join(format!("n{node}/gramme.toml")).to_str().unwrap()]);
        assert!(checked.status.success(), "{}", stderr(&checked));
    }
    let again = gramme(&init);
    assert!(stderr(&again).contains("already exists: nothing was written"), "{}", stderr(&again));
    assert_eq!(std::fs::read(out.join("n1/cluster.gramme")).unwrap(), files[0]);
}

#[test]
fn a_list_of_nodes_that_makes_no_cluster_is_refused_and_nothing_is_written() {
    let temp = tempfile::tempdir().unwrap();
    let node = |name: &str, address: &str| {
        format!("[[node]]\nname = \"{name}\"\naddress = \"{address}\"\nhttp = \"10.0.0.1:7400\"\n")
    };
    for (text, refusal) in [
        (String::new(), "lists no node"),
        (node("a", "10.0.0.1:7402"), "1 node cannot keep 3 copies on distinct nodes"),
        (node("a/b", "10.0.0.1:7402"), "is not a valid node name"),
        (node("a", "10.0.0.1"), "address is \"10.0.0.1\": write host:port"),
        (node("a", "10.0.0.1:7402") + "adress = 1\n", "unknown field `adress`"),
    ] {
        let list = temp.path().join("nodes.toml");
        std::fs::write(&list, &text).unwrap();
        let out = temp.path().join("out");
        let output =
            gramme(&["cluster", "init", "--nodes", list.to_str().unwrap(), "--out", out.to_str().unwrap()]);
        assert!(!output.status.success() && stderr(&output).contains(refusal), "{}", stderr(&output));
        assert!(!out.exists());
    }
}

#[test]
fn a_settings_file_with_mistakes_is_answered_with_all_of_them() {
    let place = tempfile::tempdir().unwrap();
    let file = place.path().join("gramme.toml");
    std::fs::write(&file, "[listen]\nhtpp = \"x\"\n[server]\nshards = -1\n").unwrap();
    let output = gramme(&["config", "check", file.to_str().unwrap()]);
    let message = stderr(&output);
    assert!(
        message.contains("did you mean listen.http?") && message.contains("server.shards is -1"),
        "{message}"
    );
    assert!(message.lines().all(|line| line.starts_with("gramme: ")), "{message}");
}

#[test]
fn completions_know_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let output = gramme(&["completions", shell]);
        assert!(String::from_utf8(output.stdout).unwrap().contains("import"), "{shell}");
    }
}
