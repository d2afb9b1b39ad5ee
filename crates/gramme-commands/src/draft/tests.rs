//! Tests the preconditions of a draft's changes, and what commands see of earlier ones.

use super::*;
use crate::{Access, Action, Expiry};
use gramme_core::collection::{Edit, Elements, Kind, To};
use gramme_core::record::Content;
use gramme_core::{Dot, Incarnation, Stamp};

pub(crate) type Found = BTreeMap<Key, Option<Sibling>>;

impl Source for Found {
    fn load(&mut self, key: &Key) -> Option<Option<Sibling>> {
        self.get(key).cloned()
    }
}

/// Returns a draft that has loaded all these keys.
pub(crate) fn draft(found: &mut Found, now_ms: u64) -> Draft<'_> {
    let limits = script::Limits { time_ms: 0, visits_max: 0, meter: |_| Box::new(|| false) };
    let keys: Vec<Key> = found.keys().cloned().collect();
    let mut draft = Draft::new(found, now_ms, limits);
    keys.iter().for_each(|key| _ = draft.load(key));
    draft
}

/// A command over these keys that runs `body`.
fn command(looks: Looks, keys: [Option<Key>; 2], does: fn(&mut Draft<'_>)) -> KeyCommand {
    let run = Box::new(move |draft: &mut Draft<'_>| {
        does(draft);
        Reply::Ok
    });
    KeyCommand::new(keys.into(), Action::Run { looks, access: Access::Write, run })
}

type Step = (Looks, fn(&mut Draft<'_>));

fn key(name: &str) -> Key {
    Key::new("b", name.as_bytes()).unwrap()
}

/// A source in which the key `a` has a string.
fn found() -> Found {
    found_with(Content::Value(Bytes::from_static(b"old")))
}

fn found_with(content: Content) -> Found {
    let dot = Dot::new(Incarnation(1), 1);
    Found::from([(key("a"), Some(Sibling { dot, ..new_sibling(content, 1000, 0) }))])
}

/// The precondition of the change to `a` after these commands.
fn over(found: &Found, commands: &[Step]) -> Option<Over> {
    let keys = [Some(key("a")), Some(key("b"))];
    let commands: Vec<KeyCommand> =
        commands.iter().map(|(looks, does)| command(*looks, keys.clone(), *does)).collect();
    let mut found = found.clone();
    let mut draft = draft(&mut found, 2000);
    commands.iter().for_each(|command| _ = draft.run(command, 0));
    draft.into_changes().unwrap().get(&key("a")).map(|change| change.over)
}

#[test]
fn a_change_replaces_what_its_command_relied_on() {
    let (read, nothing) = (found(), Found::new());
    let set: Step = (Looks::Nothing, |draft| draft.set(0, Bytes::new(), Expiry::Never));
    let edit: Step = (Looks::Values, |draft| draft.edit(0, Bytes::new()));
    let expire: Step = (Looks::Values, |draft| draft.expire(0, Expiry::At(9000)));
    let delete: Step = (Looks::Presence, |draft| _ = draft.delete(0));
    let take: Step = (Looks::Values, |draft| draft.take(0));
    assert_eq!(over(&nothing, &[set]), Some(Over::Anything));
    assert_eq!(over(&nothing, &[set, edit, expire, delete]), Some(Over::Anything), "only its own value");
    assert_eq!(over(&read, &[edit]), Some(Over::Unchanged));
    assert_eq!(over(&read, &[take]), Some(Over::Unchanged));
    assert_eq!(over(&read, &[expire]), Some(Over::Same(Stamp::from_ms(1000))));
    assert_eq!(over(&read, &[expire, set]), Some(Over::Unchanged), "a new value has a new stamp");
    assert_eq!(over(&nothing, &[delete]), None, "there is nothing to delete");
}

/// Regression test: inside MULTI, DEL deleted what other clients had set since the key was read.
#[test]
fn a_deletion_leaves_what_is_set_meanwhile_alone_and_in_transactions() {
    let delete: Step = (Looks::Presence, |draft| _ = draft.delete(0));
    let expire: Step = (Looks::Values, |draft| draft.expire(0, Expiry::At(9000)));
    assert_eq!(over(&found(), &[delete]), Some(Over::Found));
    assert_eq!(over(&found(), &[expire, delete]), Some(Over::Found));
}

/// Regression test: a read may happen some milliseconds after the commands start, and GET then still found the value.
#[test]
fn a_key_that_expires_now_is_gone_for_the_next_command() {
    let (found, keys) = (found(), [Some(key("a")), Some(key("b"))]);
    for now_ms in [1999, 2000, 2001] {
        let expire = command(Looks::Values, keys.clone(), |draft| {
            let now_ms = draft.current(0).now_ms;
            draft.expire(0, Expiry::At(now_ms));
            assert!(!draft.is_there(0));
        });
        draft(&mut found.clone(), now_ms).run(&expire, 0);
    }
}

/// A source in which the key `a` has a list of two items.
fn list() -> Found {
    let mut elements = Elements::new(Kind::List);
    for name in [&b"1"[..], b"2"] {
        let edit = Edit { name: Bytes::from_static(name), to: To::Value(Bytes::new()) };
        elements.edit(&edit, Dot::new(Incarnation(1), 1), Stamp::from_ms(1000), None).unwrap();
    }
    found_with(Content::Elements(elements.into()))
}

const PUSH: Step = (Looks::Values, |draft| edit(draft, b"3", To::Value(Bytes::new()), ReliesOn::Nothing));
const POP: Step = (Looks::Values, |draft| edit(draft, b"1", To::Gone, ReliesOn::Index(0)));

fn edit(draft: &mut Draft<'_>, name: &'static [u8], to: To, relies: ReliesOn) {
    let edit = Edit { name: Bytes::from_static(name), to };
    draft.edit_members(0, Kind::List, vec![edit], relies).unwrap();
}

/// Regression test: after a push in the same transaction, a pop returned an item that another client had popped meanwhile.
#[test]
fn who_takes_an_item_relies_on_the_list_whatever_the_transaction_did_before() {
    let expire: Step = (Looks::Values, |draft| draft.expire(0, Expiry::At(9000)));
    let delete: Step = (Looks::Presence, |draft| _ = draft.delete(0));
    for (commands, expected) in [
        (&[PUSH][..], Over::Anything),
        (&[POP], Over::Elements(Some(0))),
        (&[POP, (Looks::Values, |_| {})], Over::Unchanged),
        (&[PUSH, POP], Over::Unchanged),
        (&[expire, POP], Over::Unchanged),
        (&[expire, PUSH], Over::Anything),
        (&[delete], Over::Found),
        (&[(Looks::Values, |_| {}), delete], Over::Unchanged),
    ] {
        assert_eq!(over(&list(), commands), Some(expected));
    }
}

#[test]
fn an_item_leaves_its_list_after_it_has_come_to_another() {
    for (step, expected) in [(PUSH, false), (POP, true)] {
        let command = command(step.0, [Some(key("a")), None], step.1);
        let mut found = list();
        let mut draft = draft(&mut found, 2000);
        draft.run(&command, 0);
        assert_eq!(draft.into_changes().unwrap()[&key("a")].takes_away(), expected);
    }
}

/// Regression test: a transaction with thousands of changes to one collection stalled its node for seconds.
#[test]
fn each_change_of_a_collection_costs_the_same() {
    let add: Step = (Looks::Values, |draft| {
        let name = draft.members(0, Kind::Set).unwrap().len().to_string().into();
        draft
            .edit_members(0, Kind::Set, vec![Edit { name, to: To::Value(Bytes::new()) }], ReliesOn::Nothing)
            .unwrap();
        draft.expire(0, Expiry::At(9000));
    });
    let delete: Step = (Looks::Presence, |draft| _ = draft.delete(0));
    let [add, delete] = [add, delete].map(|(looks, does)| command(looks, [Some(key("a")), None], does));
    for (mut found, first) in [(Found::new(), None), (found(), Some(&delete))] {
        let mut draft = draft(&mut found, 2000);
        first.into_iter().for_each(|first| _ = draft.run(first, 0));
        let mut bytes =
            || allocation_counter::measure(|| (0..1000).for_each(|_| _ = draft.run(&add, 0))).bytes_total;
        let (early, _, late) = (bytes(), bytes(), bytes());
        assert!(late < 2 * early, "{early} bytes for the first thousand, {late} for the third");
    }
}
