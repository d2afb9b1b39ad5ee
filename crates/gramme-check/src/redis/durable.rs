//! Checks that reads return only durable data. Unless a disk is lost, the final size of a grow-only counter or collection must be at least
//! every size that a client has read. This holds even if the writes were not acknowledged.

use super::effects::{Change, effects};
use super::history::{Anomaly, AnomalyKind, Operation, Reply, by_group};
use std::collections::BTreeMap;

/// Compares the reads of a history with the results of its [`final_reads`](super::final_reads).
pub fn check_reads_durable(history: &[Operation], finals: &[Operation]) -> Vec<Anomaly> {
    let mut sizes: BTreeMap<&str, i64> = BTreeMap::new();
    for (words, reply) in finals.iter().flat_map(Operation::commands_with_replies) {
        let size = if let Reply::Array(items) = reply { Some(items.len() as i64) } else { reply.number() };
        sizes.extend(words.get(1).map(String::as_str).zip(size));
    }
    for effect in history.iter().flat_map(effects) {
        let only_grows = match effect.change {
            Change::Add(amount) => amount > 0,
            Change::Insert(..) => true,
            _ => false,
        };
        if !only_grows {
            sizes.remove(effect.key.as_str());
        }
    }
    let lost_read = |operation: &&Operation| {
        operation.commands_with_replies().find_map(|(words, reply)| {
            let [name, key] = &words[..] else { return None };
            let size = *sizes
                .get(key.as_str())
                .filter(|_| matches!(name.as_str(), "GET" | "SCARD" | "HLEN" | "PFCOUNT"))?;
            (reply.number()? > size).then(|| format!("{key} ends at {size}, after this read:\n  {operation}"))
        })
    };
    let anomaly = |(group, operations): (&str, Vec<&Operation>)| {
        let description = operations.iter().find_map(lost_read)?;
        Some(Anomaly { kind: AnomalyKind::Lost, group: group.to_owned(), description })
    };
    by_group(history).into_iter().filter_map(anomaly).collect()
}
