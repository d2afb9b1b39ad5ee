//! The connections of an import: one to a single server, and one to each master of a Redis Cluster.

use super::Address;
use super::keyspace::{FieldTtls, Keyspace};
use super::report::Report;
use super::source::{PERMISSIONS, RespReply, Source};
use super::topology::Topology;
use gramme_cli::failure::Failure;
use std::collections::BTreeMap;

pub(super) struct Servers {
    /// The address that the user gave.
    pub(super) seed: Address,
    /// The connections by HOST:PORT, or the reason why connecting failed.
    connections: BTreeMap<String, Result<Source, String>>,
    /// The Redis Cluster's topology at the start of the import.
    topology: Option<Topology>,
}

/// Where the keys of a database are.
pub(super) struct Database {
    pub(super) masters: Vec<Address>,
    pub(super) field_ttls: FieldTtls,
}

impl Database {
    pub(super) const EMPTY: Database = Database { masters: Vec::new(), field_ttls: FieldTtls::Absent };
}

impl Servers {
    pub(super) fn new(seed: &Address) -> Servers {
        Servers { seed: seed.clone(), connections: BTreeMap::new(), topology: None }
    }

    /// Returns the connection to a server, or why it cannot be opened. Each server is dialled once.
    pub(super) async fn connection(&mut self, address: &Address) -> Result<&mut Source, String> {
        let name = address.host_port();
        let connection = match self.connections.remove(&name) {
            Some(existing) => existing,
            None => Source::connect(address).await.map_err(|failure| failure.message().to_owned()),
        };
        self.connections.entry(name).or_insert(connection).as_mut().map_err(|reason| reason.clone())
    }

    /// Returns the databases that may have keys. Masters that cannot be queried are added to the report.
    pub(super) async fn survey(&mut self, report: &mut Report) -> Result<BTreeMap<usize, Database>, Failure> {
        let seed = self.seed.clone();
        let source = self.connection(&seed).await.map_err(Failure::failed)?;
        let keyspace = Keyspace::discover(source, seed.database).await?;
        let mut masters = vec![seed.clone()];
        if keyspace.is_cluster {
            match topology(source, &seed).await? {
                Ok(topology) => masters.clone_from(&self.topology.insert(topology).masters),
                Err(reason) => report.fail(format!(
                    "only this node of the Redis Cluster was scanned: {reason}; its user needs {PERMISSIONS}"
                )),
            }
        } else if keyspace.is_stale {
            report.remark("the server is a replica that has lost its master, so its keys may be out of date");
        }
        let mut databases = BTreeMap::new();
        for master in masters {
            let on_master = match self.connection(&master).await {
                Ok(_) if master == seed => keyspace.databases.clone(),
                Ok(source) => Keyspace::discover(source, seed.database).await?.databases,
                Err(reason) => {
                    report.fail(format!("the keys of a master are missing: {reason}"));
                    continue;
                }
            };
            for (number, field_ttls) in on_master {
                let database = databases.entry(number).or_insert(Database::EMPTY);
                database.masters.push(master.clone());
                database.field_ttls = database.field_ttls.max(field_ttls);
            }
        }
        Ok(databases)
    }

    /// Returns HOST:PORT of the seed and of all other nodes of its Redis Cluster.
    pub(super) fn names(&self) -> Vec<String> {
        let others = self.topology.iter().flat_map(|topology| topology.names.iter().cloned());
        [self.seed.host_port()].into_iter().chain(others).collect()
    }

    /// Reports a failure if slots moved during the import: a key may have moved from a master that had not been scanned yet to one that
    /// had.
    pub(super) async fn check_slots(&mut self, report: &mut Report) -> Result<(), Failure> {
        let (Some(before), seed) = (self.topology.take(), self.seed.clone()) else { return Ok(()) };
        // Only the two masters involved know that a slot is migrating.
        for master in &before.masters {
            // A master that cannot be reached is in the report already.
            let Ok(source) = self.connection(master).await else { continue };
            let reason = match topology(source, &seed).await? {
                Ok(now) if now.is_settled_since(&before) => continue,
                Ok(_) => "slots of the Redis Cluster were moving during the import".to_owned(),
                Err(reason) => reason,
            };
            report.fail(format!("{reason}, so keys may be missing: import again when the slots are settled"));
            break;
        }
        Ok(())
    }
}

async fn topology(source: &mut Source, seed: &Address) -> Result<Result<Topology, String>, Failure> {
    let reply = source.request(&[b"CLUSTER", b"NODES"]).await?;
    let parsed = match &reply {
        RespReply::Text(nodes) => Topology::parse(&String::from_utf8_lossy(nodes), seed),
        _ => None,
    };
    Ok(parsed.ok_or_else(|| reply.describe_unexpected("CLUSTER NODES")))
}
