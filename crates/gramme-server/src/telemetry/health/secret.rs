//! Finds problems with the cluster secret: a rotation that is unfinished, or that has left a node behind.

use gramme_api::overview::Problem;
use gramme_api::status::Status;

/// Returns the problem of the node with this `status`. `local` is the status of the queried node.
pub(super) fn problem(status: &Status, local: &Status) -> Option<Problem> {
    let (theirs, ours) = (&status.secret, &local.secret);
    let (what, remedy) = if let Some(error) = &theirs.error {
        (
            format!("it cannot reload its cluster file: {error}"),
            "it keeps the secret that it has, but needs the file to restart",
        )
    } else if theirs.next.is_some() {
        (
            "a rotation of the cluster secret is unfinished, so the old secret still admits peers".to_owned(),
            "give every node the latest cluster file, and run `gramme cluster secret finish`",
        )
    } else if theirs.id != ours.id && ours.next.as_ref() != Some(&theirs.id) {
        (
            format!("it has the cluster secret {}, and {} has {}", theirs.id, local.node.name, ours.id),
            "give both the latest cluster file; they load it without a restart",
        )
    } else {
        return None;
    };
    Some(Problem { what, remedy: remedy.to_owned() })
}
