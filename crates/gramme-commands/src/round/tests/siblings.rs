//! Rounds in a database with siblings.

use super::*;

fn with_siblings(commands: &[&str]) -> Executor {
    let mut executor = Executor::after(commands);
    executor.conditions.settings.get_mut(&0).unwrap().mode = Mode::Siblings;
    executor
}

fn refusal(executed: &Executed) -> &Reason {
    assert!(executed.changes.is_empty());
    &finished(executed, 0).result.as_ref().unwrap_err().reason
}

#[test]
fn a_set_adds_a_sibling_although_another_client_of_its_round_has_read_the_key() {
    let executor = with_siblings(&["SET k old"]);
    assert_eq!(executor.put(&["GET k", "SET k new"]).context, None);
    let executed = executor.run([multi(&["GET k", "SET k new"])]);
    assert_eq!(executed.changes[&key("k")].replaces, Replaces::ReadValue);
}

#[test]
fn two_writes_of_a_key_take_two_rounds() {
    let executed =
        with_siblings(&[]).run([pipeline(&["SET k 1", "SET other 1", "SET k 2"]), pipeline(&["SET k 3"])]);
    assert_eq!((ran(&executed, 0).replies.len(), &ran(&executed, 0).end), (2, &End::Paused));
    assert!(matches!(executed.outcomes[1], Outcome::Deferred));
    assert_eq!(executed.changes[&key("k")].sibling.content, Content::Value("1".into()));
}

#[test]
fn an_increment_writes_its_result_as_a_plain_value() {
    let put = with_siblings(&["SET k 5"]).put(&["INCR k"]);
    assert_eq!((put.op, put.context.is_some()), (Op::Set("6".into()), true));
}

/// Regression test: EXPIRE replaced a collection from before the switch to `siblings` with an empty string.
#[test]
fn a_write_of_a_collection_refuses_its_whole_transaction() {
    let executor = with_siblings(&["SADD old a"]);
    for command in ["HSET h f v", "EXPIRE old 100", "RENAME old new"] {
        let executed = executor.run([multi(&["SET k v", command])]);
        assert_eq!(*refusal(&executed), Reason::Invalid(crate::errors::NEEDS_LWW.into()));
    }
}
