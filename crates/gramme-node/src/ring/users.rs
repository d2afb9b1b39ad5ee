//! Changes the users of the cluster, and passes them to the runtime. [`gramme_core::gossip::user::join`] merges concurrent changes.

use crate::env::Accounts;
use crate::request::Response;
use crate::ring::{Membership, cluster_gossip, share};
use gramme_core::gossip::user::{User, is_user_name};
use gramme_core::gossip::{Entry, Gossip, Name};
use gramme_core::limits::{USER_BYTES_MAX, USER_GRANTS_MAX, USER_NAME_BYTES_MAX, USER_TOKENS_MAX, USERS_MAX};
use gramme_wire::{Failure, Reason, Topic};
use std::sync::Arc;

/// Sets a user at a majority of the members, or removes it (`None`). `expected` is the user that the change was derived from.
pub(crate) async fn set(
    node: &Membership,
    name: &str,
    expected: Option<&User>,
    user: Option<&User>,
) -> Result<Response, Failure> {
    let entry = match changed(node, name, expected, user) {
        Ok(entry) => entry,
        Err(reason) => return Ok(Response::Declined(reason)),
    };
    cluster_gossip::publish(node, vec![entry])
        .await
        .map_err(|cause| Failure::maybe_applied(Reason::Disk(cause)))?;
    share::spread(node, Topic::User(name.to_owned())).await.map(|()| Response::Published)
}

/// Returns the user's next entry, or why the change is declined.
fn changed(
    node: &Membership,
    name: &str,
    expected: Option<&User>,
    user: Option<&User>,
) -> Result<(Name, Entry), String> {
    if !is_user_name(name) {
        return Err(format!(
            "{name:?} is not a valid user name: use 1 to {USER_NAME_BYTES_MAX} letters, digits and the characters - _ . @"
        ));
    }
    let known = node.cluster.known();
    let key = Name::User(name.to_string().into());
    let before = known.get(&key);
    // A change that was derived from an older state could undo a removal that has just arrived.
    if before.and_then(|before| User::read(before).ok().flatten()).as_ref() != expected {
        return Err(format!("{name} has just been changed at another node: look at the user, and try again"));
    }
    let count = known.entries().filter(|(name, _)| matches!(name, Name::User(_))).count();
    if before.is_none() && count >= USERS_MAX {
        return Err(format!(
            "this cluster has had {USERS_MAX} users, which is the maximum: reuse an existing user, or the name of a removed one"
        ));
    }
    let stamp = node.stamp_after(before.map(|before| before.stamp).unwrap_or_default());
    let (_, whole) = User::entry(name, user, stamp, node.id());
    check(name, user, &whole)?;
    let edited = user.zip(before);
    Ok((key, edited.and_then(|(user, before)| user.edit_entry(before, stamp, node.id())).unwrap_or(whole)))
}

/// Checks the limits of a user.
fn check(name: &str, user: Option<&User>, entry: &Entry) -> Result<(), String> {
    let Some(user) = user else { return Ok(()) };
    if user.tokens.len() > USER_TOKENS_MAX {
        return Err(format!("{name} has {USER_TOKENS_MAX} tokens, which is the maximum: remove one first"));
    }
    if user.grants.len() > USER_GRANTS_MAX || entry.bytes.len() > USER_BYTES_MAX {
        return Err(format!(
            "{name} would have too many permissions: at most {USER_GRANTS_MAX}, with {USER_BYTES_MAX} bytes in total"
        ));
    }
    Ok(())
}

/// Passes the stored users to the runtime.
pub(crate) fn update_runtime(node: &Membership) {
    node.env.set_accounts(accounts(&node.cluster.known()));
}

/// Passes the users to the runtime, if one of these entries affects them.
pub(crate) fn update_runtime_if_changed(node: &Membership, accepted: &[(Name, Entry)]) {
    if accepted.iter().any(|(name, _)| matches!(name, Name::User(_))) {
        update_runtime(node);
    }
}

fn accounts(known: &Gossip) -> Accounts {
    let mut accounts = Accounts::default();
    for (name, entry) in known.entries() {
        let Name::User(name) = name else { continue };
        let name = String::from_utf8_lossy(name).into_owned();
        match User::read(entry) {
            Ok(Some(user)) => _ = accounts.users.insert(name, Arc::new(user)),
            Ok(None) => _ = accounts.removed.insert(name),
            Err(_) => {}
        }
    }
    accounts
}
