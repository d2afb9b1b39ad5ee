//! The rows of the command table, in the order in which docs/redis.md lists them.

use super::Run::{Door, Keys, Script, Strings};
use super::{Entry, KeySpec, Needs, Run};
use crate::types::bitmaps::{self, fields};
use crate::types::hashes::ttls;
use crate::types::sorted_sets::{geo, ranges, unions};
use crate::types::{
    blocking, dumps, expiry, generic, hashes, hyperloglogs, lcs, lists, sets, sort, sorted_sets, streams,
    strings,
};
use gramme_core::gossip::user::Right::{Admin, Metrics, Read, Write};

#[rustfmt::skip]
pub(super) const ROWS: &[Entry] = &[
    row("get", 2, READ_FAST, (ONE, READS), ("string", "1.0.0", "Returns the string value of a key."), "", Strings(strings::get)),
    row("strlen", 2, READ_FAST, (ONE, READS), ("string", "2.2.0", "Returns the length of a string value."), "", Strings(strings::strlen)),
    row("getrange", 4, READ, (ONE, READS), ("string", "2.4.0", "Returns a part of a string value."), "", Strings(strings::getrange)),
    row("substr", 4, READ, (ONE, READS), ("string", "1.0.0", "Returns a part of a string value."), "", Strings(strings::getrange)),
    row("exists", -2, READ_FAST, (ALL, READS), ("generic", "1.0.0", "Determines whether one or more keys exist."), "", Keys(generic::exists)),
    row("touch", -2, READ_FAST, (ALL, READS), ("generic", "3.2.1", "Returns how many of the keys exist."), "", Keys(generic::exists)),
    row("ttl", 2, READ_FAST, (ONE, READS), ("generic", "1.0.0", "Returns the time to live of a key in seconds."), "", Keys(expiry::ttl)),
    row("pttl", 2, READ_FAST, (ONE, READS), ("generic", "2.6.0", "Returns the time to live of a key in milliseconds."), "", Keys(expiry::pttl)),
    row("expiretime", 2, READ_FAST, (ONE, READS), ("generic", "7.0.0", "Returns when a key expires, as a Unix time in seconds."), "", Keys(expiry::expiretime)),
    row("pexpiretime", 2, READ_FAST, (ONE, READS), ("generic", "7.0.0", "Returns when a key expires, as a Unix time in milliseconds."), "", Keys(expiry::pexpiretime)),
    row("type", 2, READ_FAST, (ONE, READS), ("generic", "1.0.0", "Returns the type of a key."), "", Keys(generic::kind)),
    row("object", -2, READ, (SECOND, READS), ("generic", "2.2.3", "Returns the encoding that Redis would use for a value."),
        "Only ENCODING, which reports the encoding of a newly set value, and FREQ, which knows the hottest keys and is refused in MULTI.", Keys(generic::object)),
    row("memory", -2, READ, (SECOND, READS), ("server", "4.0.0", "Estimates the size of a key in bytes."),
        "Only USAGE, which reports the key's size on one node.", Keys(generic::memory)),
    row("mget", -2, READ_FAST, (ALL, READS), ("string", "1.0.0", "Returns the string values of one or more keys."),
        "The values may total 64 MiB.", Keys(strings::mget)),

    row("set", -3, WRITE, (ONE, Needs::Arguments), ("string", "1.0.0", "Sets the string value of a key, ignoring its type."), "", Keys(strings::set)),
    row("setex", 4, WRITE, (ONE, WRITES), ("string", "2.0.0", "Sets the string value and the time to live of a key."), "", Keys(strings::setex)),
    row("psetex", 4, WRITE, (ONE, WRITES), ("string", "2.6.0", "Sets the string value of a key and its time to live in milliseconds."), "", Keys(strings::psetex)),
    row("mset", -3, WRITE, (PAIRS, WRITES), ("string", "1.0.1", "Sets the string values of one or more keys."), "", Keys(strings::mset)),
    row("del", -2, &["write"], (ALL, WRITES), ("generic", "1.0.0", "Deletes one or more keys."), "", Keys(generic::del)),
    row("unlink", -2, &["write", "fast"], (ALL, WRITES), ("generic", "4.0.0", "Deletes one or more keys."), "", Keys(generic::del)),

    row("expire", -3, &["write", "fast"], (ONE, WRITES), ("generic", "1.0.0", "Sets the time to live of a key in seconds."), "", Keys(expiry::expire)),
    row("pexpire", -3, &["write", "fast"], (ONE, WRITES), ("generic", "2.6.0", "Sets the time to live of a key in milliseconds."), "", Keys(expiry::pexpire)),
    row("expireat", -3, &["write", "fast"], (ONE, WRITES), ("generic", "1.2.0", "Sets when a key expires, as a Unix time in seconds."), "", Keys(expiry::expireat)),
    row("pexpireat", -3, &["write", "fast"], (ONE, WRITES), ("generic", "2.6.0", "Sets when a key expires, as a Unix time in milliseconds."), "", Keys(expiry::pexpireat)),
    row("persist", 2, &["write", "fast"], (ONE, WRITES), ("generic", "2.2.0", "Removes the time to live of a key."), "", Keys(expiry::persist)),
    row("getex", -2, &["write", "fast"], (ONE, BOTH), ("string", "6.2.0", "Returns the string value of a key, and sets its time to live."), "", Strings(strings::getex)),

    row("incr", 2, WRITE_FAST, (ONE, BOTH), ("string", "1.0.0", "Increments the integer value of a key by one."), "", Strings(strings::incr)),
    row("decr", 2, WRITE_FAST, (ONE, BOTH), ("string", "1.0.0", "Decrements the integer value of a key by one."), "", Strings(strings::decr)),
    row("incrby", 3, WRITE_FAST, (ONE, BOTH), ("string", "1.0.0", "Increments the integer value of a key by a number."), "", Strings(strings::incrby)),
    row("decrby", 3, WRITE_FAST, (ONE, BOTH), ("string", "1.0.0", "Decrements the integer value of a key by a number."), "", Strings(strings::decrby)),
    row("incrbyfloat", 3, WRITE_FAST, (ONE, BOTH), ("string", "2.6.0", "Increments the floating-point value of a key by a number."),
        "Uses decimal arithmetic, so 0.1 + 0.2 is 0.3. Unlike Redis, it does not round numbers of more than 19 digits. Hexadecimal numbers must be integers.", Strings(strings::incrbyfloat)),
    row("setnx", 3, WRITE_FAST, (ONE, WRITES), ("string", "1.0.0", "Sets the string value of a key that does not exist."), "", Keys(strings::setnx)),
    row("getset", 3, WRITE_FAST, (ONE, BOTH), ("string", "1.0.0", "Sets the string value of a key, and returns the previous one."), "", Strings(strings::getset)),
    row("getdel", 2, &["write", "fast"], (ONE, BOTH), ("string", "6.2.0", "Deletes a key, and returns its string value."), "", Strings(strings::getdel)),
    row("append", 3, WRITE_FAST, (ONE, WRITES), ("string", "2.0.0", "Appends to the string value of a key."), "", Strings(strings::append)),
    row("setrange", 4, WRITE, (ONE, WRITES), ("string", "2.2.0", "Overwrites a part of a string value."), "", Strings(strings::setrange)),
    row("msetnx", -3, WRITE, (PAIRS, WRITES), ("string", "1.0.1", "Sets the string values of one or more keys if none of them exists."), "", Keys(strings::msetnx)),
    row("msetex", -4, &["write", "denyoom", "movablekeys"], (KeySpec::CountedPairs, WRITES), ("string", "8.4.0", "Sets the string values of one or more keys, and their time to live."), "", Keys(strings::msetex)),
    row("delex", -2, &["write", "fast"], (ONE, BOTH), ("string", "8.4.0", "Deletes a key if its value or digest meets a condition."), "", Keys(strings::delex)),
    row("digest", 2, READ_FAST, (ONE, READS), ("string", "8.4.0", "Returns the XXH3 hash of a string value."), "", Strings(strings::digest)),
    row("lcs", -3, READ, (PAIR, READS), ("string", "7.0.0", "Finds the longest common subsequence of two strings."), "", Keys(lcs::lcs)),

    row("getbit", 3, READ_FAST, (ONE, READS), ("bitmap", "2.2.0", "Returns a bit of a string value."), BITS, Strings(bitmaps::getbit)),
    row("setbit", 4, WRITE, (ONE, BOTH), ("bitmap", "2.2.0", "Sets or clears a bit of a string value, and returns the previous bit."), BITS, Strings(bitmaps::setbit)),
    row("bitcount", -2, READ, (ONE, READS), ("bitmap", "2.6.0", "Counts the set bits of a string value."), BITS, Strings(bitmaps::bitcount)),
    row("bitpos", -3, READ, (ONE, READS), ("bitmap", "2.8.7", "Finds the first set or clear bit of a string value."), BITS, Strings(bitmaps::bitpos)),
    row("bitop", -4, WRITE, (FROM_SECOND, BOTH), ("bitmap", "2.6.0", "Stores the result of a bitwise operation on strings."), BITS, Keys(bitmaps::bitop)),
    row("bitfield", -2, WRITE, (ONE, BOTH), ("bitmap", "3.2.0", "Reads and changes integers at any bit offset in a string value."), BITS, Strings(fields::bitfield)),
    row("bitfield_ro", -2, READ_FAST, (ONE, READS), ("bitmap", "6.0.0", "Reads integers at any bit offset in a string value."), BITS, Strings(fields::bitfield_ro)),

    row("pfadd", -2, WRITE_FAST, (ONE, BOTH), ("hyperloglog", "2.8.9", "Adds elements to a HyperLogLog."), UNCACHED, Keys(hyperloglogs::pfadd)),
    row("pfcount", -2, READ, (ALL, READS), ("hyperloglog", "2.8.9", "Estimates how many distinct elements were added to HyperLogLogs."), UNCACHED, Keys(hyperloglogs::pfcount)),
    row("pfmerge", -2, WRITE, (ALL, BOTH), ("hyperloglog", "2.8.9", "Merges HyperLogLogs into one key."), UNCACHED, Keys(hyperloglogs::pfmerge)),

    row("hset", -4, WRITE_FAST, (ONE, BOTH), ("hash", "2.0.0", "Sets fields of a hash."), "", Keys(hashes::hset)),
    row("hmset", -4, WRITE_FAST, (ONE, BOTH), ("hash", "2.0.0", "Sets fields of a hash."), "", Keys(hashes::hmset)),
    row("hdel", -3, &["write", "fast"], (ONE, BOTH), ("hash", "2.0.0", "Removes fields from a hash."), "", Keys(hashes::hdel)),
    row("sadd", -3, WRITE_FAST, (ONE, BOTH), ("set", "1.0.0", "Adds members to a set."), "", Keys(sets::sadd)),
    row("srem", -3, &["write", "fast"], (ONE, BOTH), ("set", "1.0.0", "Removes members from a set."), "", Keys(sets::srem)),
    row("hget", 3, READ_FAST, (ONE, READS), ("hash", "2.0.0", "Returns the value of a field."), SORTED, Keys(hashes::hget)),
    row("hmget", -3, READ_FAST, (ONE, READS), ("hash", "2.0.0", "Returns the values of fields."), SORTED, Keys(hashes::hmget)),
    row("hgetall", 2, READ, (ONE, READS), ("hash", "2.0.0", "Returns all fields and values."), SORTED, Keys(hashes::hgetall)),
    row("hkeys", 2, READ, (ONE, READS), ("hash", "2.0.0", "Returns all fields."), SORTED, Keys(hashes::hkeys)),
    row("hvals", 2, READ, (ONE, READS), ("hash", "2.0.0", "Returns all values."), SORTED, Keys(hashes::hvals)),
    row("hlen", 2, READ_FAST, (ONE, READS), ("hash", "2.0.0", "Returns the number of fields."), SORTED, Keys(hashes::hlen)),
    row("hexists", 3, READ_FAST, (ONE, READS), ("hash", "2.0.0", "Determines whether a field exists."), SORTED, Keys(hashes::hexists)),
    row("hstrlen", 3, READ_FAST, (ONE, READS), ("hash", "3.2.0", "Returns the length of a field's value."), SORTED, Keys(hashes::hstrlen)),
    row("hrandfield", -2, READ, (ONE, READS), ("hash", "6.2.0", "Returns random fields of a hash."), SORTED, Keys(hashes::hrandfield)),
    row("smembers", 2, READ, (ONE, READS), ("set", "1.0.0", "Returns all members of a set."), SORTED, Keys(sets::smembers)),
    row("scard", 2, READ_FAST, (ONE, READS), ("set", "1.0.0", "Returns the number of members."), SORTED, Keys(sets::scard)),
    row("sismember", 3, READ_FAST, (ONE, READS), ("set", "1.0.0", "Determines whether a set has a member."), SORTED, Keys(sets::sismember)),
    row("smismember", -3, READ_FAST, (ONE, READS), ("set", "6.2.0", "Determines which members a set has."), SORTED, Keys(sets::smismember)),
    row("srandmember", -2, READ, (ONE, READS), ("set", "1.0.0", "Returns random members of a set."), SORTED, Keys(sets::srandmember)),
    row("sintercard", -3, READ_COUNTED, (COUNTED, READS), ("set", "7.0.0", "Counts the members of the intersection of sets."), SORTED, Keys(sets::sintercard)),
    row("sinter", -2, READ, (ALL, READS), ("set", "1.0.0", "Returns the intersection of sets."), SORTED, Keys(sets::sinter)),
    row("sunion", -2, READ, (ALL, READS), ("set", "1.0.0", "Returns the union of sets."), SORTED, Keys(sets::sunion)),
    row("sdiff", -2, READ, (ALL, READS), ("set", "1.0.0", "Returns the difference between the first set and the others."), SORTED, Keys(sets::sdiff)),
    row("hscan", -3, READ, (ONE, READS), ("hash", "2.8.0", "Iterates over the fields of a hash."), SCANS, Keys(hashes::hscan)),
    row("sscan", -3, READ, (ONE, READS), ("set", "2.8.0", "Iterates over the members of a set."), SCANS, Keys(sets::sscan)),
    row("zscan", -3, READ, (ONE, READS), ("sorted-set", "2.8.0", "Iterates over the members of a sorted set."), SCANS, Keys(sorted_sets::zscan)),
    row("hexpire", -6, &["write", "fast"], (ONE, BOTH), ("hash", "7.4.0", "Sets the TTL of fields of a hash in seconds."), FIELD_TTLS, Keys(ttls::hexpire)),
    row("hpexpire", -6, &["write", "fast"], (ONE, BOTH), ("hash", "7.4.0", "Sets the TTL of fields of a hash in milliseconds."), FIELD_TTLS, Keys(ttls::hexpire)),
    row("hexpireat", -6, &["write", "fast"], (ONE, BOTH), ("hash", "7.4.0", "Sets when fields of a hash expire, as a Unix time in seconds."), FIELD_TTLS, Keys(ttls::hexpire)),
    row("hpexpireat", -6, &["write", "fast"], (ONE, BOTH), ("hash", "7.4.0", "Sets when fields of a hash expire, as a Unix time in milliseconds."), FIELD_TTLS, Keys(ttls::hexpire)),
    row("httl", -5, READ_FAST, (ONE, READS), ("hash", "7.4.0", "Returns the TTL of fields of a hash in seconds."), FIELD_TTLS, Keys(ttls::httl)),
    row("hpttl", -5, READ_FAST, (ONE, READS), ("hash", "7.4.0", "Returns the TTL of fields of a hash in milliseconds."), FIELD_TTLS, Keys(ttls::httl)),
    row("hexpiretime", -5, READ_FAST, (ONE, READS), ("hash", "7.4.0", "Returns when fields of a hash expire, as a Unix time in seconds."), FIELD_TTLS, Keys(ttls::httl)),
    row("hpexpiretime", -5, READ_FAST, (ONE, READS), ("hash", "7.4.0", "Returns when fields of a hash expire, as a Unix time in milliseconds."), FIELD_TTLS, Keys(ttls::httl)),
    row("hpersist", -5, &["write", "fast"], (ONE, BOTH), ("hash", "7.4.0", "Removes the TTL of fields of a hash."), FIELD_TTLS, Keys(ttls::hpersist)),
    row("hgetex", -5, &["write", "fast"], (ONE, BOTH), ("hash", "8.0.0", "Returns fields of a hash, and changes their TTL."), FIELD_TTLS, Keys(ttls::hgetex)),
    row("hsetex", -6, WRITE_FAST, (ONE, BOTH), ("hash", "8.0.0", "Sets fields of a hash, and their TTL."), FIELD_TTLS, Keys(ttls::hsetex)),
    row("hgetdel", -5, &["write", "fast"], (ONE, BOTH), ("hash", "8.0.0", "Removes fields of a hash, and returns their values."), "", Keys(ttls::hgetdel)),
    row("hsetnx", 4, WRITE_FAST, (ONE, BOTH), ("hash", "2.0.0", "Sets a field that does not exist."), "", Keys(hashes::hsetnx)),
    row("hincrby", 4, WRITE_FAST, (ONE, BOTH), ("hash", "2.0.0", "Increments the integer value of a field by a number."), "", Keys(hashes::hincrby)),
    row("hincrbyfloat", 4, WRITE_FAST, (ONE, BOTH), ("hash", "2.6.0", "Increments the floating-point value of a field by a number."), "", Keys(hashes::hincrbyfloat)),
    row("spop", -2, &["write", "fast"], (ONE, BOTH), ("set", "1.0.0", "Removes random members, and returns them."), "", Keys(sets::spop)),
    row("smove", 4, &["write", "fast"], (PAIR, BOTH), ("set", "1.0.0", "Moves a member from one set to another."), "", Keys(sets::smove)),
    row("sinterstore", -3, WRITE, (ALL, BOTH), ("set", "1.0.0", "Stores the intersection of sets."), "", Keys(sets::sinterstore)),
    row("sunionstore", -3, WRITE, (ALL, BOTH), ("set", "1.0.0", "Stores the union of sets."), "", Keys(sets::sunionstore)),
    row("sdiffstore", -3, WRITE, (ALL, BOTH), ("set", "1.0.0", "Stores the difference between the first set and the others."), "", Keys(sets::sdiffstore)),

    row("zrem", -3, &["write", "fast"], (ONE, BOTH), ("sorted-set", "1.2.0", "Removes members from a sorted set."), "", Keys(sorted_sets::zrem)),
    row("zadd", -4, WRITE_FAST, (ONE, BOTH), ("sorted-set", "1.2.0", "Adds members to a sorted set, or changes their scores."), "", Keys(sorted_sets::zadd)),
    row("zcard", 2, READ_FAST, (ONE, READS), ("sorted-set", "1.2.0", "Returns the number of members of a sorted set."), "", Keys(sorted_sets::zcard)),
    row("zscore", 3, READ_FAST, (ONE, READS), ("sorted-set", "1.2.0", "Returns the score of a member."), "", Keys(sorted_sets::zscore)),
    row("zmscore", -3, READ_FAST, (ONE, READS), ("sorted-set", "6.2.0", "Returns the scores of members."), "", Keys(sorted_sets::zmscore)),
    row("zrank", -3, READ_FAST, (ONE, READS), ("sorted-set", "2.0.0", "Returns the rank of a member, by ascending score."), "", Keys(sorted_sets::zrank)),
    row("zrevrank", -3, READ_FAST, (ONE, READS), ("sorted-set", "2.0.0", "Returns the rank of a member, by descending score."), "", Keys(sorted_sets::zrevrank)),
    row("zcount", 4, READ_FAST, (ONE, READS), ("sorted-set", "2.0.0", "Counts the members in a range of scores."), "", Keys(ranges::zcount)),
    row("zlexcount", 4, READ_FAST, (ONE, READS), ("sorted-set", "2.8.9", "Counts the members in a lexicographical range."), "", Keys(ranges::zlexcount)),
    row("zrange", -4, READ, (ONE, READS), ("sorted-set", "1.2.0", "Returns the members in a range, by rank, by score or lexicographically."), "", Keys(ranges::zrange)),
    row("zrevrange", -4, READ, (ONE, READS), ("sorted-set", "1.2.0", "Returns the members in a range of ranks, in reverse order."), "", Keys(ranges::zrevrange)),
    row("zrangebyscore", -4, READ, (ONE, READS), ("sorted-set", "1.0.5", "Returns the members in a range of scores."), "", Keys(ranges::zrangebyscore)),
    row("zrevrangebyscore", -4, READ, (ONE, READS), ("sorted-set", "2.2.0", "Returns the members in a range of scores, in reverse order."), "", Keys(ranges::zrevrangebyscore)),
    row("zrangebylex", -4, READ, (ONE, READS), ("sorted-set", "2.8.9", "Returns the members in a lexicographical range."), "", Keys(ranges::zrangebylex)),
    row("zrevrangebylex", -4, READ, (ONE, READS), ("sorted-set", "2.8.9", "Returns the members in a lexicographical range, in reverse order."), "", Keys(ranges::zrevrangebylex)),
    row("zrandmember", -2, READ, (ONE, READS), ("sorted-set", "6.2.0", "Returns random members of a sorted set."), "", Keys(sorted_sets::zrandmember)),
    row("zunion", -3, READ_COUNTED, (COUNTED, READS), ("sorted-set", "6.2.0", "Returns the union of sorted sets."), "", Keys(unions::zunion)),
    row("zinter", -3, READ_COUNTED, (COUNTED, READS), ("sorted-set", "6.2.0", "Returns the intersection of sorted sets."), "", Keys(unions::zinter)),
    row("zdiff", -3, READ_COUNTED, (COUNTED, READS), ("sorted-set", "6.2.0", "Returns the difference between the first sorted set and the others."), "", Keys(unions::zdiff)),
    row("zintercard", -3, READ_COUNTED, (COUNTED, READS), ("sorted-set", "7.0.0", "Counts the members of the intersection of sorted sets."), "", Keys(unions::zintercard)),
    row("zincrby", 4, WRITE_FAST, (ONE, BOTH), ("sorted-set", "1.2.0", "Increments the score of a member."), "", Keys(sorted_sets::zincrby)),
    row("zpopmin", -2, &["write", "fast"], (ONE, BOTH), ("sorted-set", "5.0.0", "Removes the members with the lowest scores, and returns them."), "", Keys(sorted_sets::zpopmin)),
    row("zpopmax", -2, &["write", "fast"], (ONE, BOTH), ("sorted-set", "5.0.0", "Removes the members with the highest scores, and returns them."), "", Keys(sorted_sets::zpopmax)),
    row("zremrangebyrank", 4, &["write"], (ONE, BOTH), ("sorted-set", "2.0.0", "Removes the members in a range of ranks."), "", Keys(ranges::zremrangebyrank)),
    row("zremrangebyscore", 4, &["write"], (ONE, BOTH), ("sorted-set", "1.2.0", "Removes the members in a range of scores."), "", Keys(ranges::zremrangebyscore)),
    row("zremrangebylex", 4, &["write"], (ONE, BOTH), ("sorted-set", "2.8.9", "Removes the members in a lexicographical range."), "", Keys(ranges::zremrangebylex)),
    row("zmpop", -4, &["write", "movablekeys"], (COUNTED, BOTH), ("sorted-set", "7.0.0", "Removes members from the first non-empty sorted set, and returns them."), "", Keys(sorted_sets::zmpop)),
    row("zrangestore", -5, WRITE, (PAIR, BOTH), ("sorted-set", "6.2.0", "Stores the members in a range, by rank, by score or lexicographically."), "", Keys(ranges::zrangestore)),
    row("zunionstore", -4, &["write", "denyoom", "movablekeys"], (STORED, BOTH), ("sorted-set", "2.0.0", "Stores the union of sorted sets."), "", Keys(unions::zunionstore)),
    row("zinterstore", -4, &["write", "denyoom", "movablekeys"], (STORED, BOTH), ("sorted-set", "2.0.0", "Stores the intersection of sorted sets."), "", Keys(unions::zinterstore)),
    row("zdiffstore", -4, &["write", "denyoom", "movablekeys"], (STORED, BOTH), ("sorted-set", "6.2.0", "Stores the difference between the first sorted set and the others."), "", Keys(unions::zdiffstore)),

    row("lpush", -3, WRITE_FAST, (ONE, BOTH), ("list", "1.0.0", "Adds items to the left end of a list."), "", Keys(lists::lpush)),
    row("rpush", -3, WRITE_FAST, (ONE, BOTH), ("list", "1.0.0", "Adds items to the right end of a list."), "", Keys(lists::rpush)),
    row("llen", 2, READ_FAST, (ONE, READS), ("list", "1.0.0", "Returns the number of items."), "", Keys(lists::llen)),
    row("lrange", 4, READ, (ONE, READS), ("list", "1.0.0", "Returns the items between two positions."), "", Keys(lists::lrange)),
    row("lindex", 3, READ, (ONE, READS), ("list", "1.0.0", "Returns the item at a position."), "", Keys(lists::lindex)),
    row("lpos", -3, READ, (ONE, READS), ("list", "6.0.6", "Returns the positions of matching items."), "", Keys(lists::lpos)),
    row("lpushx", -3, WRITE_FAST, (ONE, BOTH), ("list", "2.2.0", "Adds items to the left end of a list that exists."), "", Keys(lists::lpushx)),
    row("rpushx", -3, WRITE_FAST, (ONE, BOTH), ("list", "2.2.0", "Adds items to the right end of a list that exists."), "", Keys(lists::rpushx)),
    row("lpop", -2, &["write", "fast"], (ONE, BOTH), ("list", "1.0.0", "Removes items from the left end of a list, and returns them."), "", Keys(lists::lpop)),
    row("rpop", -2, &["write", "fast"], (ONE, BOTH), ("list", "1.0.0", "Removes items from the right end of a list, and returns them."), "", Keys(lists::rpop)),
    row("lset", 4, WRITE, (ONE, BOTH), ("list", "1.0.0", "Replaces the item at a position."), "", Keys(lists::lset)),
    row("linsert", 5, WRITE, (ONE, BOTH), ("list", "2.2.0", "Inserts an item before or after another one."), "", Keys(lists::linsert)),
    row("lrem", 4, &["write"], (ONE, BOTH), ("list", "1.0.0", "Removes matching items."), "", Keys(lists::lrem)),
    row("ltrim", 4, &["write"], (ONE, BOTH), ("list", "1.0.0", "Trims a list to a range of positions."), "", Keys(lists::ltrim)),
    row("lmpop", -4, &["write", "movablekeys"], (COUNTED, BOTH), ("list", "7.0.0", "Removes items from the first non-empty list, and returns them."), "", Keys(lists::lmpop)),
    row("lmove", 5, WRITE, (PAIR, BOTH), ("list", "6.2.0", "Moves an item from an end of a list to an end of another."), "", Keys(lists::lmove)),
    row("rpoplpush", 3, WRITE, (PAIR, BOTH), ("list", "1.2.0", "Moves the last item of a list to the left end of another."), "", Keys(lists::rpoplpush)),

    row("blpop", -3, BLOCKING, (TIMED, BOTH), ("list", "2.0.0", "Waits for an item at the left end of one of the lists, and removes it."), WAITS, Keys(blocking::blpop)),
    row("brpop", -3, BLOCKING, (TIMED, BOTH), ("list", "2.0.0", "Waits for an item at the right end of one of the lists, and removes it."), WAITS, Keys(blocking::brpop)),
    row("blmpop", -5, &["write", "blocking", "movablekeys"], (TIMED_COUNTED, BOTH), ("list", "7.0.0", "Waits for items in one of the lists, and removes them."), WAITS, Keys(blocking::blmpop)),
    row("bzpopmin", -3, BLOCKING, (TIMED, BOTH), ("sorted-set", "5.0.0", "Waits for a member of one of the sorted sets, and removes the one with the lowest score."), WAITS, Keys(blocking::bzpopmin)),
    row("bzpopmax", -3, BLOCKING, (TIMED, BOTH), ("sorted-set", "5.0.0", "Waits for a member of one of the sorted sets, and removes the one with the highest score."), WAITS, Keys(blocking::bzpopmax)),
    row("bzmpop", -5, &["write", "blocking", "movablekeys"], (TIMED_COUNTED, BOTH), ("sorted-set", "7.0.0", "Waits for members of one of the sorted sets, and removes them."), WAITS, Keys(blocking::bzmpop)),
    row("blmove", 6, BLOCKING, (PAIR, BOTH), ("list", "6.2.0", "Waits for an item at an end of a list, and moves it to an end of another."), WAITS, Keys(blocking::blmove)),
    row("brpoplpush", 4, BLOCKING, (PAIR, BOTH), ("list", "2.2.0", "Waits for the last item of a list, and moves it to the left end of another."), WAITS, Keys(blocking::brpoplpush)),

    row("xadd", -5, WRITE_FAST, (ONE, BOTH), ("stream", "5.0.0", "Adds an entry to a stream, and returns its id."), APPENDS, Keys(streams::xadd)),
    row("xtrim", -4, &["write"], (ONE, BOTH), ("stream", "5.0.0", "Removes the first entries of a stream."), TRIMS, Keys(streams::xtrim)),
    row("xdel", -3, &["write", "fast"], (ONE, BOTH), ("stream", "5.0.0", "Removes entries from a stream."), "", Keys(streams::xdel)),
    row("xdelex", -5, &["write", "fast"], (ONE, BOTH), ("stream", "8.2.0", "Removes entries from a stream, with regard to its consumer groups."), "", Keys(streams::xdelex)),
    row("xlen", 2, READ_FAST, (ONE, READS), ("stream", "5.0.0", "Returns the number of entries of a stream."), "", Keys(streams::xlen)),
    row("xrange", -4, READ, (ONE, READS), ("stream", "5.0.0", "Returns the entries in a range of ids."), "", Keys(streams::xrange)),
    row("xrevrange", -4, READ, (ONE, READS), ("stream", "5.0.0", "Returns the entries in a range of ids, in reverse order."), "", Keys(streams::xrevrange)),
    row("xread", -4, READ_COUNTED, (KeySpec::Streams, READS), ("stream", "5.0.0", "Returns the entries after the given ids."), "", Keys(streams::xread)),
    row("xinfo", -2, READ, (SECOND, READS), ("stream", "5.0.0", "Describes a stream, its groups or their consumers."),
        "The size of the radix tree is an estimate, and a consumer's `idle` is accurate to one second.", Keys(streams::xinfo)),
    row("xsetid", -3, WRITE_FAST, (ONE, BOTH), ("stream", "5.0.0", "Sets the last id and the counters of a stream."), "", Keys(streams::xsetid)),
    row("xgroup", -2, WRITE, (SECOND, BOTH), ("stream", "5.0.0", "Creates, moves and destroys consumer groups and consumers."), "", Keys(streams::xgroup)),
    row("xreadgroup", -7, &["write", "blocking", "movablekeys"], (KeySpec::Streams, BOTH), ("stream", "5.0.0", "Delivers entries to a consumer of a group."),
        "See Consumer groups.", Keys(streams::xreadgroup)),
    row("xack", -4, &["write", "fast"], (ONE, BOTH), ("stream", "5.0.0", "Acknowledges pending entries."), "", Keys(streams::xack)),
    row("xackdel", -6, &["write", "fast"], (ONE, BOTH), ("stream", "8.2.0", "Acknowledges pending entries, and removes them from the stream."), "", Keys(streams::xackdel)),
    row("xpending", -3, READ, (ONE, READS), ("stream", "5.0.0", "Returns the pending entries of a group."), "", Keys(streams::xpending)),
    row("xclaim", -6, &["write", "fast"], (ONE, BOTH), ("stream", "5.0.0", "Transfers pending entries to another consumer."), "", Keys(streams::xclaim)),
    row("xautoclaim", -6, &["write", "fast"], (ONE, BOTH), ("stream", "6.2.0", "Transfers idle pending entries to another consumer."), "", Keys(streams::xautoclaim)),

    row("geoadd", -5, WRITE, (ONE, BOTH), ("geo", "3.2.0", "Adds places to a sorted set."), "", Keys(geo::geoadd)),
    row("geopos", -2, READ, (ONE, READS), ("geo", "3.2.0", "Returns the longitudes and latitudes of places."), "", Keys(geo::geopos)),
    row("geohash", -2, READ, (ONE, READS), ("geo", "3.2.0", "Returns the geohashes of places."), "", Keys(geo::geohash)),
    row("geodist", -4, READ, (ONE, READS), ("geo", "3.2.0", "Returns the distance between two places."), "", Keys(geo::geodist)),
    row("geosearch", -7, READ, (ONE, READS), ("geo", "6.2.0", "Returns the places in a circle or a box."), PLACES, Keys(geo::geosearch)),
    row("geosearchstore", -8, WRITE, (PAIR, BOTH), ("geo", "6.2.0", "Stores the places in a circle or a box."), PLACES, Keys(geo::geosearchstore)),
    row("georadius", -6, &["write", "denyoom", "movablekeys"], (KeySpec::Radius(6), Needs::Arguments), ("geo", "3.2.0", "Returns or stores the places around a point."), PLACES, Keys(geo::georadius)),
    row("georadius_ro", -6, READ, (ONE, READS), ("geo", "3.2.10", "Returns the places around a point."), PLACES, Keys(geo::georadius)),
    row("georadiusbymember", -5, &["write", "denyoom", "movablekeys"], (KeySpec::Radius(5), Needs::Arguments), ("geo", "3.2.0", "Returns or stores the places around another."), PLACES, Keys(geo::georadiusbymember)),
    row("georadiusbymember_ro", -5, READ, (ONE, READS), ("geo", "3.2.10", "Returns the places around another."), PLACES, Keys(geo::georadiusbymember)),

    row("sort_ro", -2, &["readonly", "movablekeys"], (ONE, Needs::Arguments), ("generic", "7.0.0", "Sorts the elements of a list, a set or a sorted set."), SORTS, Keys(sort::sort_ro)),
    row("sort", -2, &["write", "denyoom", "movablekeys"], (KeySpec::Sorted, Needs::Arguments), ("generic", "1.0.0", "Sorts the elements of a list, a set or a sorted set, and may store them."), SORTS, Keys(sort::sort)),

    row("rename", 3, &["write"], (PAIR, BOTH), ("generic", "1.0.0", "Renames a key, and overwrites the destination."), "", Keys(generic::rename)),
    row("renamenx", 3, &["write", "fast"], (PAIR, BOTH), ("generic", "1.0.0", "Renames a key if the destination does not exist."), "", Keys(generic::renamenx)),
    row("dump", 2, READ, (ONE, READS), ("generic", "2.6.0", "Returns the value of a key in Redis's binary format."), DUMPS, Keys(dumps::dump)),
    row("restore", -4, WRITE, (ONE, BOTH), ("generic", "2.6.0", "Creates a key from the reply to DUMP."), DUMPS, Keys(dumps::restore)),
    row("copy", -3, WRITE, (PAIR, BOTH), ("generic", "6.2.0", "Copies the value of a key to a new key."),
        "Only within one database.", Keys(generic::copy)),
    row("flushdb", -1, &["write"], (NONE, Needs::Database(Write)), ("server", "1.0.0", "Removes all keys from the database."),
        FLUSHES, Door),
    row("flushall", -1, &["write"], (NONE, Needs::All(Write)), ("server", "1.0.0", "Removes all keys from all databases."),
        FLUSHES, Door),
    row("scan", -2, READ, (NONE, Needs::Arguments), ("generic", "2.8.0", "Iterates over the keys of the database."),
        "A cursor works on any node. A call may return more keys than COUNT, and a scan returns each key once.", Door),
    row("keys", 2, READ, (NONE, Needs::Arguments), ("generic", "1.0.0", "Returns all keys that match a pattern."),
        "The keys may total 64 MiB, counting 64 bytes of overhead for each.", Door),
    row("randomkey", 1, READ, (NONE, Needs::Database(Read)), ("generic", "1.0.0", "Returns a random key."),
        "Not every key is equally likely.", Door),
    row("dbsize", 1, READ, (NONE, Needs::Database(Read)), ("server", "1.0.0", "Returns the number of keys in the database, counted or estimated."),
        "Exact, apart from concurrent changes. Above 10,000 keys, it estimates from a sample how many have expired but are not removed yet.", Door),

    row("multi", 1, QUEUES, (NONE, ANYONE), ("transactions", "1.2.0", "Starts a transaction: the commands that follow are queued."),
        TRANSACTIONS, Door),
    row("exec", 1, QUEUES, (NONE, ANYONE), ("transactions", "1.2.0", "Runs all commands of a transaction."),
        TRANSACTIONS, Door),
    row("discard", 1, QUEUES, (NONE, ANYONE), ("transactions", "2.0.0", "Discards a transaction."),
        TRANSACTIONS, Door),
    row("watch", -2, QUEUES, (ALL, READS), ("transactions", "2.2.0", "Aborts the next EXEC if one of the keys changes before it."),
        TRANSACTIONS, Door),
    row("unwatch", 1, QUEUES, (NONE, ANYONE), ("transactions", "2.2.0", "Forgets the watched keys."),
        TRANSACTIONS, Door),

    row("eval", -3, SCRIPTS, (NONE, Needs::Arguments), ("scripting", "2.6.0", "Runs a Lua script."),
        RUNS, Script),
    row("evalsha", -3, SCRIPTS, (NONE, Needs::Arguments), ("scripting", "2.6.0", "Runs a cached Lua script."),
        RUNS, Script),
    row("eval_ro", -3, SCRIPTS_THAT_READ, (NONE, Needs::Arguments), ("scripting", "7.0.0", "Runs a read-only Lua script."),
        RUNS, Script),
    row("evalsha_ro", -3, SCRIPTS_THAT_READ, (NONE, Needs::Arguments), ("scripting", "7.0.0", "Runs a cached, read-only Lua script."),
        RUNS, Script),
    row("script", -2, &["noscript"], (NONE, Needs::Arguments), ("scripting", "2.6.0", "A container for Lua scripts management commands."),
        "LOAD, EXISTS, FLUSH and KILL, which never stops a script. LOAD and FLUSH reach all nodes. FLUSH needs the permission to write the whole database.", Door),

    row("ping", -1, &["fast"], (NONE, ANYONE), ("connection", "1.0.0", "Returns the server's liveliness response."),
        "Returns a LOADING error until the node is ready.", Door),
    row("echo", 2, ALWAYS_FAST, (NONE, ANYONE), ("connection", "1.0.0", "Returns the given string."), "", Door),
    row("quit", -1, BEFORE_AUTH, (NONE, ANYONE), ("connection", "1.0.0", "Closes the connection."), "", Door),
    row("reset", 1, BEFORE_AUTH, (NONE, ANYONE), ("connection", "6.2.0", "Resets the connection."), "", Door),
    row("auth", -2, BEFORE_AUTH, (NONE, ANYONE), ("connection", "1.0.0", "Authenticates the connection."), "", Door),
    row("acl", -2, ALWAYS, (NONE, Needs::Arguments), ("server", "6.0.0", "A container for commands about users."),
        "WHOAMI, USERS, LIST, GETUSER, SETUSER, DELUSER, CAT and GENPASS; see users.md.", Door),
    row("select", 2, ALWAYS_FAST, (NONE, Needs::Arguments), ("connection", "1.0.0", "Changes the selected database."),
        "0 to 15; see Databases.", Door),
    row("hello", -1, BEFORE_AUTH, (NONE, ANYONE), ("connection", "6.0.0", "Handshakes with the server."),
        "Reports `server gramme`, unless the node has an explicit role; see Cluster mode.", Door),
    row("client", -2, &[], (NONE, Needs::Arguments), ("connection", "2.4.0", "A container for client connection commands."),
        "ID, INFO, LIST, KILL, GETNAME, SETNAME, SETINFO, UNBLOCK, REPLY (not in MULTI), NO-EVICT and NO-TOUCH. TRACKING, CACHING, GETREDIR and TRACKINGINFO: see client-caches.md.", Door),
    row("command", -1, ALWAYS, (NONE, ANYONE), ("server", "2.8.13", "Returns detailed information about all commands."),
        "COUNT, LIST, INFO, DOCS and GETKEYS, for the commands in this table.", Door),
    row("config", -2, &[], (NONE, Needs::All(Metrics)), ("server", "2.0.0", "A container for server configuration commands."),
        "GET supports the settings that tools read, such as databases and maxmemory. SET supports notify-keyspace-events, maxmemory-policy, and for this node slowlog-log-slower-than and loglevel. It accepts but ignores Redis's encoding settings, such as hash-max-listpack-entries. RESETSTAT resets the counters of INFO.", Door),
    row("info", -1, ALWAYS, (NONE, ANYONE), ("server", "1.0.0", "Returns information and statistics about the server."),
        "`redis_version:7.2.5`, `server_name:gramme`, and a Gramme section. The Keyspace section counts keys as DBSIZE does, and may be a few seconds old. After a start it is empty until the first count.", Door),
    row("monitor", 1, &["admin", "noscript", "loading", "stale", "no_multi"], (NONE, Needs::All(Admin)), ("server", "1.0.0", "Shows the commands that this node's clients send."),
        "See Monitoring tools.", Door),
    row("slowlog", -2, ALWAYS, (NONE, Needs::All(Admin)), ("server", "2.2.12", "A container for slow log commands."),
        "The last 128 commands that took slowlog-log-slower-than or longer: 100 ms by default, with the wait for disks and other nodes.", Door),
    row("latency", -2, ALWAYS, (NONE, Needs::All(Metrics)), ("server", "2.8.13", "A container for latency diagnostics commands."),
        "LATEST, HISTORY and RESET, for the same commands as SLOWLOG.", Door),

    row("time", 1, ALWAYS_FAST, (NONE, ANYONE), ("server", "2.6.0", "Returns the time."),
        "The cluster's time, with millisecond resolution.", Door),
    row("sentinel", -2, ALWAYS, (NONE, ANYONE), ("server", "2.8.4", "Tells Sentinel clients which node to use."),
        "MASTERS, MASTER, GET-MASTER-ADDR-BY-NAME, SENTINELS, REPLICAS, SLAVES, CKQUORUM and MYID; see When a node dies.", Door),
    row("cluster", -2, &[], (NONE, Needs::Arguments), ("cluster", "3.0.0", "Tells clients in cluster mode where the nodes are."),
        "SLOTS, SHARDS, NODES, INFO, MYID, MYSHARDID, KEYSLOT, COUNTKEYSINSLOT, REPLICAS, SLAVES and LINKS; see Cluster mode.", Door),
    row("readonly", 1, ALWAYS_FAST, (NONE, ANYONE), ("cluster", "3.0.0", "Has no effect: every node serves every key."),
        NO_EFFECT, Door),
    row("readwrite", 1, ALWAYS_FAST, (NONE, ANYONE), ("cluster", "3.0.0", "Has no effect: every node serves every key."),
        NO_EFFECT, Door),
    row("asking", 1, &["fast"], (NONE, ANYONE), ("cluster", "3.0.0", "Has no effect: every node serves every key."),
        NO_EFFECT, Door),
    row("wait", 3, &[], (NONE, ANYONE), ("generic", "3.0.0", "Waits until a given number of replicas have this connection's writes."),
        CONFIRMS, Door),
    row("waitaof", 4, &["noscript"], (NONE, ANYONE), ("generic", "7.2.0", "Waits until a given number of nodes have this connection's writes on disk."),
        CONFIRMS, Door),
    row("role", 1, ALWAYS_FAST, (NONE, ANYONE), ("server", "2.8.12", "Returns the replication role: a master."), "", Door),

    row("publish", 3, &["pubsub", "loading", "stale", "fast"], (NONE, Needs::Arguments), ("pubsub", "2.0.0", "Sends a message to the subscribers of a channel on all nodes."),
        PUBLISHES, Door),
    row("spublish", 3, &["pubsub", "loading", "stale", "fast"], (NONE, Needs::Arguments), ("pubsub", "7.0.0", "Sends a message to the subscribers of a shard channel."),
        PUBLISHES, Door),
    row("subscribe", -2, LISTENS, (NONE, Needs::Arguments), ("pubsub", "2.0.0", "Listens for messages on channels."),
        AT_MOST_ONCE, Door),
    row("psubscribe", -2, LISTENS, (NONE, Needs::Arguments), ("pubsub", "2.0.0", "Listens for messages on all channels that match patterns."),
        AT_MOST_ONCE, Door),
    row("ssubscribe", -2, LISTENS, (NONE, Needs::Arguments), ("pubsub", "7.0.0", "Listens for messages on shard channels."),
        AT_MOST_ONCE, Door),
    row("unsubscribe", -1, UNSUBSCRIBES, (NONE, ANYONE), ("pubsub", "2.0.0", "Stops listening to channels."),
        AT_MOST_ONCE, Door),
    row("punsubscribe", -1, UNSUBSCRIBES, (NONE, ANYONE), ("pubsub", "2.0.0", "Stops listening to channels that match patterns."),
        AT_MOST_ONCE, Door),
    row("sunsubscribe", -1, UNSUBSCRIBES, (NONE, ANYONE), ("pubsub", "7.0.0", "Stops listening to shard channels."),
        AT_MOST_ONCE, Door),
    row("pubsub", -2, &["pubsub", "loading", "stale"], (NONE, Needs::Arguments), ("pubsub", "2.8.0", "Inspects the subscriptions on all nodes."),
        "CHANNELS, NUMSUB, NUMPAT, SHARDCHANNELS and SHARDNUMSUB, for all nodes that reply within 100 ms.", Door),

    row("gramme.get", -2, READ_FAST, (ONE, READS), ("gramme", OWN, "Returns all siblings of a key with their context."), "", Door),
    row("gramme.put", -3, WRITE, (ONE, WRITES), ("gramme", OWN, "Writes a value that replaces the versions that a context covers, and returns the new context."), "", Door),
    row("gramme.resolve", -5, WRITE, (ONE, WRITES), ("gramme", OWN, "Writes the one value that reconciles the siblings of a context."), "", Door),
    row("gramme.del", -2, &["write"], (ONE, WRITES), ("gramme", OWN, "Deletes the versions that a context covers, or else the current ones, and returns the new context."), "", Door),
    row("gramme.conflicts", -2, READ, (NONE, Needs::Arguments), ("gramme", OWN, "Iterates over the keys of a bucket that have siblings."), "", Door),
    row("gramme.buckets", 1, READ, (NONE, Needs::All(Read)), ("gramme", OWN, "Returns the names of all buckets."), "", Door),
    row("gramme.explain", -2, &["write"], (NONE, Needs::Arguments), ("gramme", OWN, "Runs a key command, and returns its reply with the steps that it took."), "", Door),
    row("gramme.consistency", -1, &["fast"], (NONE, ANYONE), ("gramme", OWN, "Sets this connection's consistency level: one, quorum, all, a number, or default."), "", Door),
];

const fn row(
    name: &'static str,
    arity: i64,
    flags: &'static [&'static str],
    (keys, needs): (KeySpec, Needs),
    (group, since, summary): (&'static str, &'static str, &'static str),
    differs: &'static str,
    run: Run,
) -> Entry {
    Entry { name, arity, flags, keys, needs, group, since, summary, differs, run }
}

const READ: &[&str] = &["readonly"];
const CONFIRMS: &str =
    "The first copy of a write counts as the master, and the others as replicas; see WAIT.";
const WAITS: &str = "Waiting clients are served in order only within a node; see Queues.";
const BITS: &str = "A bitmap has the same size limit as any value: 8,388,608 bits by default; see Bitmaps.";
const UNCACHED: &str = "PFCOUNT does not store its result in the value; see HyperLogLogs.";
const SORTS: &str = "ALPHA sorts by bytes, regardless of the locale.";
const PLACES: &str = "Without ASC or DESC, places come in another order, and ANY picks others.";
const DUMPS: &str = "A payload for RESTORE may have 16 MiB; see DUMP and RESTORE.";
const FIELD_TTLS: &str = "See TTLs of fields.";
const SCANS: &str = "A cursor works on any node; see Scans of collections.";
const SORTED: &str = "Elements are returned in byte order.";
const APPENDS: &str = "With `*`, the id's sequence number starts at a random value; see Streams.";
const TRIMS: &str = "With `~` it still trims exactly, but removes at most LIMIT or 10,000 entries.";
const SCRIPTS: &[&str] = &["write", "denyoom", "noscript", "movablekeys"];
const SCRIPTS_THAT_READ: &[&str] = &["readonly", "noscript", "movablekeys"];
const RUNS: &str = "A script may run for 5 s; see Scripts.";
const BLOCKING: &[&str] = &["write", "blocking"];
const READ_COUNTED: &[&str] = &["readonly", "movablekeys"];
const READ_FAST: &[&str] = &["readonly", "fast"];
const WRITE: &[&str] = &["write", "denyoom"];
const WRITE_FAST: &[&str] = &["write", "denyoom", "fast"];
const ALWAYS: &[&str] = &["loading", "stale"];
const ALWAYS_FAST: &[&str] = &["loading", "stale", "fast"];
const BEFORE_AUTH: &[&str] = &["noscript", "loading", "stale", "fast", "no_auth"];

const LISTENS: &[&str] = &["pubsub", "noscript", "loading", "stale", "no_multi"];
const UNSUBSCRIBES: &[&str] = &["pubsub", "noscript", "loading", "stale"];
const QUEUES: &[&str] = &["noscript", "loading", "stale", "fast"];

const ANYONE: Needs = Needs::Nothing;
const READS: Needs = Needs::Keys(&[Read]);
const WRITES: Needs = Needs::Keys(&[Write]);
/// For commands that write, and also return values.
const BOTH: Needs = Needs::Keys(&[Read, Write]);

const NONE: KeySpec = KeySpec::NoKeys;
const ONE: KeySpec = KeySpec::At(1, 1, 1);
const ALL: KeySpec = KeySpec::At(1, -1, 1);
const SECOND: KeySpec = KeySpec::At(2, 2, 1);
const FROM_SECOND: KeySpec = KeySpec::At(2, -1, 1);
/// The keys follow their count.
const COUNTED: KeySpec = KeySpec::Counted(1);
/// A timeout follows the keys.
const TIMED: KeySpec = KeySpec::At(1, -2, 1);
/// A timeout, the count of the keys, and the keys.
const TIMED_COUNTED: KeySpec = KeySpec::Counted(2);
/// A destination, the count of the other keys, and those keys.
const STORED: KeySpec = KeySpec::Stored;
const PAIR: KeySpec = KeySpec::At(1, 2, 1);
const PAIRS: KeySpec = KeySpec::At(1, -1, 2);

const PUBLISHES: &str = "Returns the number of receivers on all nodes that reply within 100 ms.";
const AT_MOST_ONCE: &str = "At most once, as in Redis; see Messages.";
const NO_EFFECT: &str = "Has no effect: every node serves every key.";
const TRANSACTIONS: &str =
    "A few commands, such as AUTH and GRAMME.PUT, are refused in a transaction; see Transactions.";
const FLUSHES: &str = "Takes time in proportion to the keys, several times as much while a node is down or a region is linked. That may outlast a client's timeout, and continues if the client disconnects. Keys written meanwhile may survive. If some keys cannot be deleted, the error says how many were.";

/// The value of `since` for the commands that Redis does not have.
const OWN: &str = env!("CARGO_PKG_VERSION");
