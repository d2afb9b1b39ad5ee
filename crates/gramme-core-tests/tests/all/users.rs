//! Tests of how concurrent changes of a user merge.

use crate::gossip::exchange;
use gramme_core::gossip::user::{Grant, Right, Scope, User, join};
use gramme_core::gossip::{Entry, Gossip, Name};
use gramme_core::limits::{USER_REMOVED_TOKENS_MAX, USER_TOKENS_MAX};
use gramme_core::{NodeId, Stamp};
use proptest::prelude::*;

fn user(tokens: &[u8], rights: &[Right]) -> User {
    let grants = rights.iter().map(|&right| Grant { right, scope: Scope::Everything }).collect();
    User { is_off: false, tokens: tokens.iter().map(|&token| [token; 32]).collect(), grants }
}

fn origin(user: Option<&User>, stamp: u64) -> Entry {
    User::entry("shop", user, Stamp(stamp), NodeId(1)).1
}

fn edit(before: &Entry, user: &User, stamp: u64) -> Entry {
    user.edit_entry(before, Stamp(stamp), NodeId(2)).expect("the user exists")
}

/// Returns a user whose entry has every part, and that entry.
pub(crate) fn edited() -> (User, Entry) {
    let rotated = edit(&origin(Some(&user(&[1, 2], &[Right::Read])), 1), &user(&[3], &[Right::Read]), 2);
    let last = User { is_off: true, ..user(&[2, 3], &[Right::Backup, Right::NoScripts]) };
    let entry = edit(&rotated, &last, 3);
    (last, entry)
}

/// Returns the user that two nodes with these entries have after one exchange.
fn reconciled(one: &Entry, other: &Entry) -> Option<User> {
    let name = Name::User("shop".into());
    let [mut one, mut other] = [one, other].map(|entry| {
        let mut gossip = Gossip::new();
        gossip.merge_one(&name, entry);
        gossip
    });
    exchange(&mut one, &mut other);
    assert_eq!(one, other);
    User::read(one.get(&name).expect("an entry")).expect("a user")
}

#[test]
fn the_removal_of_a_user_beats_a_later_edit_and_the_name_can_be_used_again() {
    let created = origin(Some(&user(&[1], &[Right::Read])), 1);
    let (removed, edited) = (origin(None, 2), edit(&created, &user(&[1, 2], &[Right::Admin]), 9));
    assert_eq!(reconciled(&removed, &edited), None);
    let successor = user(&[3], &[Right::Metrics]);
    assert_eq!(reconciled(&origin(Some(&successor), 3), &edited), Some(successor));
}

#[test]
fn the_removal_of_a_token_beats_later_edits_and_keeps_what_else_they_change() {
    let created = origin(Some(&user(&[1, 2], &[Right::Read])), 1);
    let rotated = edit(&created, &user(&[2, 3], &[Right::Read]), 2);
    for (concurrent, expected) in [
        (user(&[1, 2], &[Right::Write]), user(&[2, 3], &[Right::Write])),
        (user(&[1, 2, 4], &[Right::Read]), user(&[2, 4], &[Right::Read])),
        (user(&[1], &[Right::Read]), user(&[], &[Right::Read])),
    ] {
        assert_eq!(reconciled(&rotated, &edit(&created, &concurrent, 9)), Some(expected));
    }
    let added_again = user(&[1], &[Right::Read]);
    assert_eq!(reconciled(&rotated, &edit(&rotated, &added_again, 3)), Some(added_again));
}

/// A change at one of three nodes: which node, what it does, and the tokens that the user then has.
type Step = (usize, u8, Vec<u8>);

/// Runs the steps on three nodes whose clocks stand still, and returns every entry that a node has had. There are so many tokens that an
/// entry cannot remember all removals.
fn history(steps: Vec<Step>) -> Vec<Entry> {
    let mut nodes = [(); 3].map(|()| origin(Some(&user(&[0], &[])), 1));
    let step = |(node, action, tokens): Step| {
        let (before, author) = (&nodes[node], NodeId(node as u64));
        let stamp = Stamp(before.stamp.0 + 1);
        let after = User { is_off: action % 5 == 0, ..user(&tokens, &Right::ALL[..usize::from(action % 3)]) };
        let whole = |user| User::entry("shop", user, stamp, author).1;
        nodes[node] = match action {
            0 => whole(None),
            1 => whole(Some(&after)),
            2..30 => join(before, &nodes[(node + 1) % 3]),
            _ => {
                let entry = after.edit_entry(before, stamp, author).unwrap_or_else(|| whole(Some(&after)));
                assert_eq!(
                    User::read(&join(before, &entry)),
                    Ok(Some(after.clone())),
                    "an edit takes effect"
                );
                entry
            }
        };
        nodes[node].clone()
    };
    steps.into_iter().map(step).collect()
}

fn three_entries() -> impl Strategy<Value = [Entry; 3]> {
    let tokens = prop::collection::vec(0..2 * USER_REMOVED_TOKENS_MAX as u8, 0..=USER_TOKENS_MAX);
    let steps = prop::collection::vec((0..3usize, 0..200u8, tokens), 1..60);
    (steps, any::<[prop::sample::Index; 3]>()).prop_map(|(steps, picks)| {
        let entries = history(steps);
        picks.map(|pick| pick.get(&entries).clone())
    })
}

proptest! {
    #[test]
    fn merging_users_is_commutative_associative_and_idempotent([a, b, c] in three_entries()) {
        prop_assert_eq!(join(&a, &b), join(&b, &a));
        prop_assert_eq!(join(&join(&a, &b), &c), join(&a, &join(&b, &c)));
        prop_assert_eq!(&join(&a, &a), &a);
        prop_assert_eq!(Ok(reconciled(&a, &b)), User::read(&join(&a, &b)));
    }

    #[test]
    fn the_entries_of_older_releases_merge_by_their_rule(entries in any::<[(u8, bool, u8); 2]>()) {
        let [a, b] = entries.map(|(stamp, exists, token)| origin(exists.then_some(&user(&[token], &[])), (stamp % 3).into()));
        prop_assert_eq!(join(&a, &b), a.max(b));
    }
}
