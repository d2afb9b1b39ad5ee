//! Compares the bucket sizes that each home keeps in memory with a recount of the rows on its disk.

use crate::check::evidence::Dump;
use crate::world::name;
use gramme_core::codec::encode_record;
use gramme_core::size::Size;
use gramme_core::{Layout, PartitionId, ring};
use gramme_node::Node;
use std::collections::BTreeMap;

/// Describes each partition whose sizes differ from the rows in `dump`. `shards` are those of `host`. Unknown sizes count as a difference,
/// unless `may_be_unknown` is set.
pub(super) fn differences(
    layout: &Layout,
    host: usize,
    shards: &[Node],
    dump: &Dump,
    may_be_unknown: bool,
) -> Vec<String> {
    let partitions = (0..layout.partitions()).map(|number| PartitionId(number as u16));
    let difference = |partition: PartitionId| {
        let Some(sizes) = shards.iter().find_map(|shard| shard.stored_sizes(partition)) else {
            return (!may_be_unknown)
                .then(|| format!("{} has not counted partition {partition}", name(host)));
        };
        let (sizes, rows) = (sizes.iter().collect::<BTreeMap<_, _>>(), recount(layout, dump, partition));
        (sizes != rows)
            .then(|| format!("{} counts {sizes:?} in partition {partition}, but stores {rows:?}", name(host)))
    };
    partitions.filter(|&partition| layout.is_home(partition, dump.node)).filter_map(difference).collect()
}

fn recount<'d>(layout: &Layout, dump: &'d Dump, partition: PartitionId) -> BTreeMap<&'d str, Size> {
    let mut buckets: BTreeMap<&str, Size> = BTreeMap::new();
    for (key, record) in &dump.data {
        let size = Size::from_record(key, record, &encode_record(&record.summarized()));
        if size.keys > 0 && ring::partition_of(key, layout.partitions()) == partition {
            let sum = buckets.entry(key.bucket()).or_default();
            sum.keys += size.keys;
            sum.deleted_last += size.deleted_last;
            sum.bytes += size.bytes;
        }
    }
    buckets
}
