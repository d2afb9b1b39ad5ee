//! The limits and intervals of links between regions (`docs/regions.md`).

/// How many regions can be linked with each other.
pub const REGIONS_MAX: usize = 5;
/// How many other regions a layout can name, including those that were removed.
pub const REGIONS_NAMED_MAX: usize = 64;
/// The longest name of a region, in bytes.
pub const REGION_NAME_BYTES_MAX: usize = 32;
/// How many addresses of another region a layout has. Nodes need them only until they have that region's description.
pub const REGION_ADDRESSES_MAX: usize = 3;
/// How many descriptions of other regions a cluster keeps, including those of regions that only ask to be linked.
pub const DESCRIPTIONS_MAX: usize = 16;
/// The largest description of a region, in bytes.
pub const DESCRIPTION_BYTES_MAX: usize = 512 << 10;
/// How often a node greets each other region, in milliseconds.
pub const GREET_MS: u64 = 1000;
/// A region counts as unreachable if no greeting has been answered for this many milliseconds.
pub const REGION_SILENCE_MS: u64 = 4000;
/// The timeout of a request to another region, in milliseconds.
pub const REGION_REQUEST_MS: u64 = 5000;
/// How long a run of Redis commands may take to reach the region that runs them, in milliseconds. That region refuses it after this time.
pub const REGION_TRANSIT_MS: u64 = 2000;
/// How often a home compares a partition with each other region, in milliseconds.
pub const REGION_COMPARE_MS: u64 = 5000;
/// [`REGION_COMPARE_MS`] at a node that evicts, and so needs the memory of its tombstones.
pub const REGION_COMPARE_URGENT_MS: u64 = 400;
/// How long a coordinator collects writes before it pushes them to other regions, in milliseconds.
pub const PUSH_MS: u64 = 50;
/// A push ends with the record that makes it larger than this many bytes.
pub const PUSH_BYTES_MAX: usize = 256 << 10;
/// How many bytes of pushes from one shard to one region may be unconfirmed, or less on a node with little memory. Further writes are left
/// to anti-entropy.
pub const PUSHES_UNCONFIRMED_BYTES_MAX: u64 = 16 << 20;
/// What each record counts towards that limit beyond its own size, for the memory that it takes on both sides.
pub const PUSHED_RECORD_COST_BYTES: u64 = 512;
/// A message with more data than this many bytes is *bulk*. It travels on a connection of its own, so that smaller ones overtake it.
pub const BULK_BYTES_MIN: usize = 8 << 10;
/// How long a push may wait for the link, in milliseconds. Then it is dropped, before a pull would fetch the same writes.
pub const PUSH_WAIT_MS: u64 = 2000;
/// How long a shard waits for a reply while other bulk data keeps arriving from the same node, in milliseconds.
pub const BULK_WAIT_MS: u64 = 10 * 60 * 1000;
/// How many partitions one shard pulls from other regions at the same time, at most.
pub const REGION_PULLS_MAX: usize = 8;
/// The default time in which all partitions are audited against each other region once, in milliseconds.
pub const REGION_AUDIT_MS: u64 = 24 * 3_600_000;

/// Returns how long this many bytes may take to reach another region, in milliseconds. Many shards can share a slow link, so it assumes
/// only 16 kB a second.
pub fn transfer_ms(bytes: u64) -> u64 {
    (bytes / 16).min(BULK_WAIT_MS)
}
