//! Decides which changes of users are allowed, so that restrictions bind administrators too, and yet somebody can always lift them.
//!
//! `no-scripts` counts for neither rule, since a script can do only what its user can do without one.

use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::gossip::user::{Dangerous, Denied, Grant, Right, Scope, User};

/// Whether a user can log in and make any change.
pub(crate) fn is_unrestricted_admin(user: &User) -> bool {
    user.is_admin() && !user.tokens.is_empty() && user.denied().is_empty()
}

/// Whether a user's permissions suffice for a command. Ignores its restrictions, and whether it is disabled.
pub(crate) fn has_permission_for(user: &User, command: Dangerous) -> bool {
    let suffices = |Grant { right, scope }: &Grant| match (command, *right, scope) {
        (_, Right::Admin, _)
        | (Dangerous::Latency, Right::Metrics, _)
        | (Dangerous::Keys | Dangerous::Sort | Dangerous::SortRo, Right::Read, _)
        | (Dangerous::Restore, Right::Write, _)
        | (Dangerous::FlushAll | Dangerous::FlushDb, Right::Write, Scope::Everything) => true,
        (Dangerous::FlushDb, Right::Write, Scope::Bucket(bucket)) => {
            BUCKETS_OF_DATABASES.contains(&&**bucket)
        }
        _ => false,
    };
    matches!(command, Dangerous::Info | Dangerous::Role) || user.grants.iter().any(suffices)
}

/// Returns a restriction of an administrator that forbids it to change the user `before` into `after`. It must not get a token that can do
/// more than its own, or remove the administrators that can.
pub(crate) fn evaded(denied: Denied, before: Option<&User>, after: Option<&User>) -> Option<Dangerous> {
    let users = [before.filter(|user| user.is_admin()), after];
    denied.iter().find(|&command| {
        users.iter().flatten().any(|user| has_permission_for(user, command) && !user.denied().has(command))
    })
}
