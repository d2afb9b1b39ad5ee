//! Why a node refuses another's proof of membership. It then reports no status, so the reason is all that an operator has.

use gramme_api::overview::Problem;

/// Sorted by how close the proof is to being valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    Clock,
    Secret,
    OtherNode,
}

impl Refusal {
    /// Returns the `detail` of the response, which is also the member's `error` in the overview.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Refusal::Clock => "its clock is over two minutes off the queried node's",
            Refusal::Secret => "it has another cluster secret than the queried node",
            Refusal::OtherNode => "another node answers there",
        }
    }

    pub(crate) fn parse(reason: &str) -> Option<Refusal> {
        [Refusal::Clock, Refusal::Secret, Refusal::OtherNode]
            .into_iter()
            .find(|known| known.reason() == reason)
    }
}

/// Returns the problem of a member whose status could not be fetched, if the `error` shows that the member is running.
pub(super) fn problem(error: &str) -> Option<Problem> {
    let remedy = match Refusal::parse(error)? {
        Refusal::Clock => {
            "correct the clocks of both, run a time service (chrony, ntpd), and check that they reach their peers"
        }
        Refusal::Secret => "give both the latest cluster file; they load it without a restart",
        Refusal::OtherNode => return None,
    };
    Some(Problem { what: error.to_owned(), remedy: remedy.to_owned() })
}
