//! Finds the nodes that admit a key that another node has revoked.

use super::Member;
use gramme_api::overview::Problem;
use gramme_api::status::Revoked;
use gramme_text::figures::counted;

/// Returns a problem if the member's revoked keys are not those of the member that has the most.
pub(super) fn problem(member: &Member<'_>, members: &[Member<'_>]) -> Option<Problem> {
    let own = revoked(member)?;
    let all = members.iter().filter_map(|other| Some((other.name, revoked(other)?)));
    let (name, most) = all.max_by_key(|(_, revoked)| revoked.keys).filter(|(_, most)| *most != own)?;
    let keys = counted(own.keys, "key", "keys");
    let what = if own.keys == most.keys {
        format!("it and {name} have each revoked {keys}, but not the same")
    } else {
        format!("it has revoked {keys}, and {name} has revoked {}", most.keys)
    };
    let remedy = "give every node the same revoked.pem, next to its ca.pem; it is loaded without a restart";
    Some(Problem { what, remedy: remedy.to_owned() })
}

fn revoked<'m>(member: &'m Member<'_>) -> Option<&'m Revoked> {
    member.status.as_ref().ok()?.revoked()
}
