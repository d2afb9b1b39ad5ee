//! Refuses bucket names that look like those of Redis databases, such as `redis-db-0`: no Redis client would ever see such a bucket.
//! Earlier releases accepted them, so one that has keys or settings stays usable.

use super::buckets;
use super::databases::BUCKETS;
use crate::service::Service;
use std::cell::RefCell;
use std::collections::BTreeSet;

thread_local! {
    /// The lookalikes in which this shard has found keys or settings, so that their requests need no listing.
    static IN_USE: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Returns the refusal for a name that [`advice`] knows, unless its bucket is in use, or may be. Requests for settings always look again.
pub(crate) async fn refusal(service: &Service, bucket: &str, is_for_settings: bool) -> Option<String> {
    if !is_for_settings && IN_USE.with_borrow(|names| names.contains(bucket)) {
        return None;
    }
    if buckets::is_used(service, bucket).await.ok()? {
        IN_USE.with_borrow_mut(|names| names.insert(bucket.to_owned()));
        return None;
    }
    IN_USE.with_borrow_mut(|names| names.remove(bucket));
    Some(format!("{bucket} is not the bucket of a Redis database: {}", advice(bucket)?))
}

/// If a name differs from `redis-db-N` only in case, punctuation or leading zeros, or has the number of no such bucket, says what is right.
pub(crate) fn advice(bucket: &str) -> Option<String> {
    let digits = after_word(after_word(bucket, "redis")?, "db")?;
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) || BUCKETS.contains(&bucket) {
        return None;
    }
    Some(match digits.parse::<usize>().ok().filter(|&number| number < BUCKETS.len()) {
        Some(number) => format!("database {number} is the bucket {}", BUCKETS[number]),
        None => "the databases 0 to 15 are the buckets default, and redis-db-1 to redis-db-15".to_owned(),
    })
}

fn after_word<'t>(text: &'t str, word: &str) -> Option<&'t str> {
    let (head, rest) = text.split_at_checked(word.len())?;
    head.eq_ignore_ascii_case(word).then(|| rest.trim_start_matches(['-', '_', '.']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_miss_a_database_get_advice() {
        for name in ["redis-db1", "redis-db-01", "Redis_DB_1", "redisdb1"] {
            assert_eq!(advice(name).as_deref(), Some("database 1 is the bucket redis-db-1"), "{name}");
        }
        for name in ["redis-db-1", "redis-db-15", "default", "redis-db", "redis-db-1-old", "redis-2", "redié"]
        {
            assert_eq!(advice(name), None, "{name}");
        }
    }
}
