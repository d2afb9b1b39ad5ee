//! Tests what a draft's changes replace, and what commands see of earlier ones.

use super::*;
use crate::{Access, Action, Expiry};
use gramme_core::collection::{Edit, EditOp, Kind};
use gramme_core::record::Content;
use gramme_core::{Dot, Incarnation, Stamp};

pub(crate) type TestSource = BTreeMap<Key, Option<Sibling>>;

impl Source for TestSource {
    fn load(&mut self, key: &Key) -> Option<Option<Sibling>> {
        Some(self.get(key).cloned().flatten())
    }
}

/// Returns a draft that has loaded all these keys.
pub(crate) fn draft(source: &mut TestSource, now_ms: u64) -> Draft<'_> {
    let limits = script::Limits { time_ms: 0, memory_bytes: 0, visits_max: 0, meter: |_| Box::new(|| false) };
    let keys: Vec<Key> = source.keys().cloned().collect();
    let mut draft = Draft::new(source, now_ms, limits);
    keys.iter().for_each(|key| _ = draft.load(key));
    draft
}

/// A command over these keys that runs `body`.
fn command(read_mode: ReadMode, keys: [Option<Key>; 2], body: fn(&mut Draft<'_>)) -> KeyCommand {
    let run = Box::new(move |draft: &mut Draft<'_>| {
        body(draft);
        Reply::Ok
    });
    KeyCommand::new(keys.into(), Action::Run { read_mode, access: Access::Write, run })
}

type Step = (ReadMode, fn(&mut Draft<'_>));

fn key(name: &str) -> Key {
    Key::new("b", name.as_bytes()).unwrap()
}

/// A source in which the key `a` has a string.
fn with_string() -> TestSource {
    with_content(Content::Value(Bytes::from_static(b"old")))
}

fn with_content(content: Content) -> TestSource {
    let dot = Dot::new(Incarnation(1), 1);
    TestSource::from([(key("a"), Some(Sibling { dot, ..new_sibling(content, 1000, 0) }))])
}

/// What the change to `a` replaces after these commands.
fn replaced_by(source: &TestSource, commands: &[Step]) -> Option<Replaces> {
    let keys = [Some(key("a")), Some(key("b"))];
    let commands: Vec<KeyCommand> =
        commands.iter().map(|(read_mode, body)| command(*read_mode, keys.clone(), *body)).collect();
    let mut source = source.clone();
    let mut draft = draft(&mut source, 2000);
    commands.iter().for_each(|command| _ = draft.run(command, 0));
    draft.into_changes().get(&key("a")).map(|change| change.replaces)
}

#[test]
fn a_change_replaces_what_its_command_relied_on() {
    let (read, nothing) = (with_string(), TestSource::new());
    let set: Step = (ReadMode::Nothing, |draft| draft.set(0, Bytes::new(), Expiry::Never));
    let edit: Step = (ReadMode::Values, |draft| draft.edit(0, Bytes::new()));
    let expire: Step = (ReadMode::Values, |draft| draft.expire(0, Expiry::At(9000)));
    let delete: Step = (ReadMode::Presence, |draft| _ = draft.delete(0));
    assert_eq!(replaced_by(&nothing, &[set]), Some(Replaces::Anything));
    assert_eq!(
        replaced_by(&nothing, &[set, edit, expire, delete]),
        Some(Replaces::Anything),
        "only its own value"
    );
    assert_eq!(replaced_by(&read, &[edit]), Some(Replaces::ReadValue));
    assert_eq!(replaced_by(&read, &[expire]), Some(Replaces::TtlOnly(Stamp::from_ms(1000))));
    assert_eq!(replaced_by(&read, &[expire, set]), Some(Replaces::ReadValue), "a new value has a new stamp");
    assert_eq!(replaced_by(&nothing, &[delete]), None, "there is nothing to delete");
}

/// Regression test: inside MULTI, DEL deleted what other clients had set since the key was read.
#[test]
fn a_deletion_leaves_what_is_set_meanwhile_alone_and_in_transactions() {
    let delete: Step = (ReadMode::Presence, |draft| _ = draft.delete(0));
    let expire: Step = (ReadMode::Values, |draft| draft.expire(0, Expiry::At(9000)));
    assert_eq!(replaced_by(&with_string(), &[delete]), Some(Replaces::ReadValue));
    assert_eq!(replaced_by(&with_string(), &[expire, delete]), Some(Replaces::ReadValue));
}

/// Regression test: a read may happen some milliseconds after the commands start, and GET then still found the value.
#[test]
fn a_key_that_expires_now_is_gone_for_the_next_command() {
    let (source, keys) = (with_string(), [Some(key("a")), Some(key("b"))]);
    for now_ms in [1999, 2000, 2001] {
        let expire = command(ReadMode::Values, keys.clone(), |draft| {
            let now_ms = draft.current(0).now_ms;
            draft.expire(0, Expiry::At(now_ms));
            assert!(!draft.exists(0));
        });
        draft(&mut source.clone(), now_ms).run(&expire, 0);
    }
}

/// Regression test: a transaction with thousands of changes to one collection stalled its node for seconds.
#[test]
fn each_change_of_a_collection_costs_the_same() {
    let add: Step = (ReadMode::Values, |draft| {
        let name = draft.members(0, Kind::Set).unwrap().len().to_string().into();
        draft.edit_members(0, Kind::Set, vec![Edit { name, to: EditOp::Value(Bytes::new()) }]).unwrap();
        draft.expire(0, Expiry::At(9000));
    });
    let delete: Step = (ReadMode::Presence, |draft| _ = draft.delete(0));
    let [add, delete] =
        [add, delete].map(|(read_mode, body)| command(read_mode, [Some(key("a")), None], body));
    for (mut source, first) in [(TestSource::new(), None), (with_string(), Some(&delete))] {
        let mut draft = draft(&mut source, 2000);
        first.into_iter().for_each(|first| _ = draft.run(first, 0));
        let mut bytes =
            || allocation_counter::measure(|| (0..1000).for_each(|_| _ = draft.run(&add, 0))).bytes_total;
        let (early, _, late) = (bytes(), bytes(), bytes());
        assert!(late < 2 * early, "{early} bytes for the first thousand, {late} for the third");
    }
}
