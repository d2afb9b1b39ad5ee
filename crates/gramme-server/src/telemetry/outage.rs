//! Logs when this node loses its quorum, and when it regains it.
//!
//! Connections can drop briefly, so an outage is logged only if two consecutive checks find it.

use gramme_core::{Layout, NodeId, PartitionId};
use gramme_text::figures::{counted, span};
use std::time::Instant;

/// The current outage, if any. The caller checks once a second.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    /// The time since which some partition has had no quorum; `None` if all have one.
    since: Option<Instant>,
    is_logged: bool,
}

impl Outage {
    /// Checks which members are connected, and logs when an outage begins or ends.
    pub(crate) fn check(&mut self, now: Instant, layout: &Layout, is_up: impl Fn(NodeId) -> bool) {
        if let Some(message) = self.update(now, layout, is_up) {
            tracing::warn!("{message}");
        }
    }

    fn update(&mut self, now: Instant, layout: &Layout, is_up: impl Fn(NodeId) -> bool) -> Option<String> {
        let lacks_quorum = |partition: &usize| {
            let homes = layout.homes(PartitionId(*partition as u16));
            let up = homes.iter().filter(|home| is_up(**home)).count();
            up <= homes.len() / 2
        };
        let failing = (0..layout.partitions()).filter(lacks_quorum).count();
        if failing == 0 {
            let since = self.since.take();
            let after = since.filter(|_| std::mem::take(&mut self.is_logged))?;
            let seconds = now.saturating_duration_since(after).as_secs();
            return Some(format!(
                "enough members are back after {}: quorum requests work again for every key",
                span(seconds)
            ));
        }
        let is_ongoing = self.since.is_some();
        self.since.get_or_insert(now);
        if !is_ongoing || std::mem::replace(&mut self.is_logged, true) {
            return None;
        }
        let down = layout.members().iter().filter(|member| !is_up(member.id));
        let mut down: Vec<String> =
            down.map(|member| format!("{} at {}", member.name, member.address)).collect();
        down.sort();
        Some(format!(
            "too few members are reachable for a quorum: this node cannot reach {}. Quorum requests fail in {} of {}; those that need fewer replies, such as r=1 and w=1, still work. Start the nodes that are down, or check the network",
            down.join(", "),
            failing,
            counted(layout.partitions() as u64, "partition", "partitions"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::Member;
    use std::time::Duration;

    fn layout(nodes: u64, n: usize) -> Layout {
        let member = |id: u64| Member {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("10.0.0.{id}:7402"),
            http: String::new(),
            zone: "z".to_owned(),
            weight: 1,
        };
        Layout::first((1..=nodes).map(member).collect(), n, 16).unwrap()
    }

    #[test]
    fn a_quorum_that_is_lost_and_comes_back_is_told_once_with_who_is_away() {
        let (layout, begin, mut outage) = (layout(3, 3), Instant::now(), Outage::default());
        let mut at = |second: u64, up: &[u64]| {
            let now = begin + Duration::from_secs(second);
            outage.update(now, &layout, |node| up.contains(&node.0))
        };
        assert_eq!(at(0, &[1, 2, 3]), None);
        assert_eq!(at(1, &[1, 2]), None, "two of three are a quorum");
        assert_eq!(at(2, &[1]), None, "it may be over in a moment");
        let lost = at(3, &[1]).unwrap();
        assert!(lost.contains("n2 at 10.0.0.2:7402, n3 at 10.0.0.3:7402"), "{lost}");
        assert!(lost.contains("16 of 16 partitions"), "{lost}");
        assert_eq!(at(4, &[1]), None, "once is enough");
        assert!(at(12, &[1, 3]).unwrap().contains("back after 10 s"));
        assert_eq!(at(13, &[1, 3]), None);
        assert_eq!((at(14, &[1]), at(15, &[1, 2])), (None, None), "what was not told needs no end");
    }

    #[test]
    fn in_a_larger_ring_only_keys_whose_homes_are_mostly_away_fail() {
        let (layout, mut outage) = (layout(6, 3), Outage::default());
        let mut check = || outage.update(Instant::now(), &layout, |node| node.0 > 2);
        check();
        let lost = check().unwrap();
        assert!(!lost.contains("16 of 16") && lost.contains("n1 at") && lost.contains("n2 at"), "{lost}");
    }
}
