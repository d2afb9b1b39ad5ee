//! Makes sure that a development cluster can open enough files. The parent process has a few descriptors for each node, and so does each
//! node for each of its peers.

use gramme_cli::failure::Failure;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises this process's open file limit if it is too low for `nodes` nodes. Fails if the hard limit is too low.
pub(super) fn raise_limit(nodes: usize) -> Result<(), Failure> {
    let limit = getrlimit(Resource::Nofile);
    let Some(raised) = raised(limit, nodes)? else { return Ok(()) };
    setrlimit(Resource::Nofile, raised)
        .map_err(|e| Failure::failed(format!("the open file limit cannot be raised for {nodes} nodes: {e}")))
}

/// Returns the limit to set, or `None` if the current one is enough.
fn raised(limit: Rlimit, nodes: usize) -> Result<Option<Rlimit>, Failure> {
    let needed = FILES_BASE + FILES_PER_NODE * nodes as u64;
    if let Some(hard) = limit.maximum.filter(|hard| *hard < needed) {
        return Err(Failure::failed(format!(
            "the open file limit is {hard}, but a cluster of this size needs {needed}: raise it with `ulimit -n`, or start fewer nodes"
        )));
    }
    let is_low = limit.current.is_some_and(|soft| soft < needed);
    Ok(is_low.then_some(Rlimit { current: Some(needed), ..limit }))
}

const FILES_BASE: u64 = 64;
/// A pipe, a handle of the process, and the connections that ask whether the node is ready.
const FILES_PER_NODE: u64 = 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_soft_limit_is_raised_and_a_low_hard_limit_is_refused() {
        let limit = |soft, hard| Rlimit { current: Some(soft), maximum: hard };
        assert_eq!(raised(limit(256, Some(256)), 32).ok(), Some(None));
        assert_eq!(raised(limit(256, None), 100).ok(), Some(Some(limit(664, None))));
        let refusal = raised(limit(256, Some(512)), 100).expect_err("should be refused");
        assert!(refusal.message().contains("is 512, but a cluster of this size needs 664"), "{refusal:?}");
    }
}
