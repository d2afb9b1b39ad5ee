//! Tests of how concurrent changes of a user merge.

use crate::gossip::exchange;
use gramme_core::gossip::user::{Grant, Right, Scope, User, join};
use gramme_core::gossip::{Entry, Gossip, Name};
use gramme_core::limits::{USER_AUTHORS_MAX, USER_ENTRY_BYTES_MAX, USER_REMOVALS_MAX, USER_TOKENS_MAX};
use gramme_core::{NodeId, Stamp};
use proptest::prelude::*;

fn user(tokens: &[u8], rights: &[Right]) -> User {
    let grants = rights.iter().map(|&right| Grant { right, scope: Scope::Everything }).collect();
    User { is_off: false, tokens: tokens.iter().map(|&token| [token; 32]).collect(), grants }
}

fn origin(user: Option<&User>, stamp: u64) -> Entry {
    User::entry("shop", user, Stamp(stamp), NodeId(1)).1
}

/// Each edit is made at another node.
fn edit(before: &Entry, user: &User, stamp: u64) -> Entry {
    user.edit_entry(before, Stamp(stamp), NodeId(stamp)).expect("the user exists")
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
        (user(&[1, 2, 4], &[Right::Read]), user(&[2, 3, 4], &[Right::Read])),
        (user(&[1], &[Right::Read]), user(&[3], &[Right::Read])),
    ] {
        assert_eq!(reconciled(&rotated, &edit(&created, &concurrent, 9)), Some(expected));
    }
    let added_again = user(&[1], &[Right::Read]);
    assert_eq!(reconciled(&rotated, &edit(&rotated, &added_again, 3)), Some(added_again));
}

#[test]
fn permissions_merge_one_by_one_and_a_revoke_beats_a_later_grant_that_did_not_know_of_it() {
    use Right::{Backup, Metrics, Read, Write};
    let created = origin(Some(&user(&[1], &[Read])), 1);
    let revoked = edit(&created, &user(&[1], &[Backup]), 2);
    let granted = edit(&created, &user(&[1], &[Read, Write]), 5);
    assert_eq!(reconciled(&revoked, &granted), Some(user(&[1], &[Write, Backup])));

    let granted_again = edit(&edit(&created, &user(&[1], &[]), 3), &user(&[1], &[Read, Metrics]), 4);
    let merged = join(&revoked, &granted_again);
    assert_eq!(User::read(&merged), Ok(Some(user(&[1], &[Metrics, Backup]))));
    let knowing = user(&[1], &[Read]);
    assert_eq!(reconciled(&revoked, &edit(&merged, &knowing, 6)), Some(knowing));
}

#[test]
fn a_restriction_beats_a_later_lifting_that_did_not_know_of_it() {
    let free = user(&[1], &[Right::Read]);
    for restricted in [user(&[1], &[Right::Read, Right::NoScripts]), User { is_off: true, ..free.clone() }] {
        let created = origin(Some(&free), 1);
        let (added, lifted) =
            (edit(&created, &restricted, 2), edit(&edit(&created, &restricted, 3), &free, 4));
        assert_eq!(reconciled(&added, &lifted), Some(restricted));
        assert_eq!(reconciled(&added, &edit(&join(&added, &lifted), &free, 5)), Some(free.clone()));
    }
}

#[test]
fn nothing_returns_after_more_removals_and_authors_than_an_entry_remembers() {
    let with_prefix = |number: u64| {
        let scope = Scope::Keys("b".into(), vec![number as u8; 1024].into());
        User { grants: [Grant { right: Right::Read, scope }].into(), ..user(&[number as u8], &[]) }
    };
    let last = 3 * USER_AUTHORS_MAX as u64;
    let early = edit(&origin(Some(&user(&[1], &[Right::Admin])), 1), &user(&[1, 2], &[Right::Admin]), 2);
    let late = (3..=last).fold(early.clone(), |entry, stamp| edit(&entry, &with_prefix(stamp), stamp));
    assert!(late.bytes.len() <= USER_ENTRY_BYTES_MAX);
    assert_eq!(reconciled(&early, &late), Some(with_prefix(last)));
}

#[test]
fn an_edit_of_release_0_4_0_merges_with_new_ones() {
    let bytes = include_bytes!("../../../gramme-core/tests/golden/user_edit.bin").to_vec().into();
    let (stored, created) =
        (Entry { stamp: Stamp(3), tie: 2, bytes }, origin(Some(&user(&[1, 2], &[Right::Read])), 1));
    let concurrent = edit(
        &edit(&created, &user(&[2], &[Right::Read]), 4),
        &user(&[1, 2], &[Right::Read, Right::Write]),
        5,
    );
    let rights = [Right::Write, Right::Backup, Right::NoScripts];
    assert_eq!(reconciled(&stored, &concurrent), Some(User { is_off: true, ..user(&[2, 3], &rights) }));
    let renewed = user(&[1], &[Right::Read]);
    assert_eq!(reconciled(&stored, &edit(&stored, &renewed, 4)), Some(renewed));
}

/// A change at one of three nodes: which node, what it does, and the tokens that the user then has.
type Step = (usize, u8, Vec<u8>);

/// Runs the steps on three nodes whose clocks stand still, and returns every entry that a node has had.
fn history(steps: Vec<Step>) -> Vec<Entry> {
    let mut nodes = [(); 3].map(|()| origin(Some(&user(&[0], &[])), 1));
    let step = |(node, action, tokens): Step| {
        let (before, author) = (&nodes[node], NodeId(node as u64));
        let stamp = Stamp(before.stamp.0 + 1);
        let after = User { is_off: action % 5 == 0, ..user(&tokens, &Right::ALL[usize::from(action % 7)..]) };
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

/// Three entries from a history with so many different tokens.
fn three_entries(tokens: usize) -> impl Strategy<Value = [Entry; 3]> {
    let tokens = prop::collection::vec(0..tokens as u8, 0..=USER_TOKENS_MAX);
    let steps = prop::collection::vec((0..3usize, 0..200u8, tokens), 1..60);
    (steps, any::<[prop::sample::Index; 3]>()).prop_map(|(steps, picks)| {
        let entries = history(steps);
        picks.map(|pick| pick.get(&entries).clone())
    })
}

proptest! {
    #[test]
    fn merging_users_is_commutative_associative_and_idempotent([a, b, c] in three_entries(USER_TOKENS_MAX)) {
        prop_assert_eq!(join(&a, &b), join(&b, &a));
        prop_assert_eq!(join(&join(&a, &b), &c), join(&a, &join(&b, &c)));
        prop_assert_eq!(&join(&a, &a), &a);
        prop_assert_eq!(Ok(reconciled(&a, &b)), User::read(&join(&a, &b)));
    }

    #[test]
    fn merges_that_exceed_the_limits_converge_within_them([a, b, c] in three_entries(4 * USER_REMOVALS_MAX)) {
        let (one, other) = (join(&join(&a, &b), &c), join(&a, &join(&b, &c)));
        let all = join(&one, &other);
        for entry in [&a, &b, &c, &one, &other] {
            prop_assert_eq!(&join(entry, &all), &all);
        }
        prop_assert!(reconciled(&one, &other).is_none_or(|user| user.tokens.len() <= USER_TOKENS_MAX));
    }

    #[test]
    fn the_entries_of_older_releases_merge_by_their_rule(entries in any::<[(u8, bool, u8); 2]>()) {
        let [a, b] = entries.map(|(stamp, exists, token)| origin(exists.then_some(&user(&[token], &[])), (stamp % 3).into()));
        prop_assert_eq!(join(&a, &b), a.max(b));
    }
}
