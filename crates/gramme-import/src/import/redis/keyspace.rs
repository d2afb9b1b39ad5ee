//! Uses INFO to find out which of a server's databases have keys, and whether it is a Redis Cluster node. If the server refuses INFO, as it
//! does for users without `@dangerous`, the databases are probed one by one.

use super::source::{RespReply, Source};
use gramme_cli::failure::Failure;
use gramme_core::limits::DATABASES;
use std::collections::BTreeMap;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Keyspace {
    pub(super) is_cluster: bool,
    /// Whether the server is a replica that is not connected to its master.
    pub(super) is_stale: bool,
    /// The databases that may have keys.
    pub(super) databases: BTreeMap<usize, FieldTtls>,
}

/// Whether a database has hashes with field TTLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FieldTtls {
    Absent,
    Unknown,
    Present,
}

impl Keyspace {
    /// Queries the server about all its databases, or `only` one.
    pub(super) async fn discover(source: &mut Source, only: Option<usize>) -> Result<Keyspace, Failure> {
        let info = source.request(&[b"INFO"]).await?.text();
        let mut keyspace = match info.and_then(|info| Keyspace::parse(&String::from_utf8_lossy(&info))) {
            Some(keyspace) => keyspace,
            None => Keyspace::probe(source, only).await?,
        };
        keyspace.databases.retain(|database, _| only.is_none_or(|only| only == *database));
        Ok(keyspace)
    }

    /// Parses INFO. Returns `None` if it has no Keyspace section, as with proxies and Sentinels.
    fn parse(info: &str) -> Option<Keyspace> {
        let has = |wanted: &str| info.lines().any(|line| line == wanted);
        let database = |line: &str| {
            let (number, stats) = line.strip_prefix("db")?.split_once(':')?;
            let mut stats = stats.split(',').filter_map(|stat| stat.split_once('='));
            let field_ttls = match stats.find(|(name, _)| FIELD_TTL_STATS.contains(name)) {
                Some((_, "0")) => FieldTtls::Absent,
                Some(_) => FieldTtls::Present,
                None => FieldTtls::Unknown,
            };
            Some((number.parse().ok()?, field_ttls))
        };
        has("# Keyspace").then(|| Keyspace {
            is_cluster: has("cluster_enabled:1"),
            is_stale: has("master_link_status:down"),
            databases: info.lines().filter_map(database).collect(),
        })
    }

    async fn probe(source: &mut Source, only: Option<usize>) -> Result<Keyspace, Failure> {
        // HELLO needs no permission. Servers that predate HELLO have no ACLs, so they allow CLUSTER NODES.
        let is_cluster = match source.request(&[b"HELLO", b"2"]).await?.field("mode") {
            Some(mode) => *mode == RespReply::Text("cluster".into()),
            None => source.request(&[b"CLUSTER", b"NODES"]).await?.text().is_some(),
        };
        let mut keyspace = Keyspace { is_cluster, ..Keyspace::default() };
        for database in only.map_or(0..=PROBED_MAX, |only| only..=only) {
            if !source.select(database).await? {
                break;
            }
            if database < DATABASES || has_keys(source).await? {
                keyspace.databases.insert(database, FieldTtls::Unknown);
            }
        }
        Ok(keyspace)
    }
}

async fn has_keys(source: &mut Source) -> Result<bool, Failure> {
    let size = source.request(&[b"DBSIZE"]).await?;
    size.number().map(|keys| keys > 0).ok_or_else(|| source.fatal_reply(&size, "DBSIZE"))
}

/// Redis's and Valkey's names for the number of hashes with field TTLs.
const FIELD_TTL_STATS: [&str; 2] = ["subexpiry", "keys_with_volatile_items"];
/// The last database to probe. It ends the search on a proxy that accepts every SELECT.
const PROBED_MAX: usize = 65_535;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redis_and_valkey_both_say_whether_fields_expire() {
        let info = "# Keyspace\r\ndb0:keys=1,expires=0\r\ndb1:keys=1,subexpiry=0\r\ndb2:keys=1,subexpiry=4\r\n\
            db20:keys=1,keys_with_volatile_items=1\r\n";
        let expected = [
            (0, FieldTtls::Unknown),
            (1, FieldTtls::Absent),
            (2, FieldTtls::Present),
            (20, FieldTtls::Present),
        ];
        assert_eq!(Keyspace::parse(info).unwrap().databases, expected.into());
        assert_eq!(Keyspace::parse("# Server\r\nredis_mode:sentinel\r\n"), None);
    }
}
