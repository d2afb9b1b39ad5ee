//! Copies a running server, or all masters of a Redis Cluster. For each database, the import scans the source. Then it looks for keys in
//! Gramme that the scan did not return, requests each from the source once more, and deletes those that no longer exist.

use super::copy::Value;
use super::fetch::{Fetcher, Missing};
use super::keyspace::FieldTtls;
use super::report::{Difference, KeyName, Report};
use super::servers::{Database, Servers};
use super::source::RespReply;
use super::topology::Redirect;
use super::{Address, Options, RedisImport};
use crate::import::KeySet;
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_client::{Client, Listing};
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::limits::DATABASES;
use std::collections::BTreeMap;

/// Copies the keys of a server, and prints the report.
pub(crate) async fn import(
    client: &Client,
    seed: &Address,
    options: &Options,
    is_json: bool,
) -> Result<(), Failure> {
    if let Some(database @ DATABASES..) = seed.database {
        return Err(Failure::usage(no_such_database(database)));
    }
    let mut owners = options.earlier_addresses()?;
    let (mut servers, mut report) = (Servers::new(seed), Report::default());
    let mut databases = servers.survey(&mut report).await?;
    owners.extend(servers.names());
    let mut run = RedisImport { report, ..RedisImport::begin(client, &owners, is_json)? };
    for database in databases.split_off(&DATABASES).into_keys() {
        run.report.fail(no_such_database(database));
    }
    for number in seed.database.map_or(0..DATABASES, |only| only..only + 1) {
        let Database { masters, field_ttls } = databases.remove(&number).unwrap_or(Database::EMPTY);
        let mut sync = DatabaseSync {
            run: &mut run,
            servers: &mut servers,
            number,
            field_ttls,
            seen: KeySet::default(),
        };
        let keys_before = sync.run.report.keys;
        for master in &masters {
            sync.scan(master).await?;
        }
        sync.run.flush().await?;
        // Do not delete if the source is empty: a server without persistence is empty after a restart, and Gramme may then have the only
        // copy.
        let may_delete = options.allow_empty || sync.run.report.keys > keys_before;
        sync.check_unseen(may_delete).await?;
    }
    servers.check_slots(&mut run.report).await?;
    run.end(&format!("at {}", seed.host_port()), options, is_json).await
}

fn no_such_database(database: usize) -> String {
    format!("database {database}: Gramme has only the databases 0 to {}", DATABASES - 1)
}

/// The import of one database.
struct DatabaseSync<'r, 'c> {
    run: &'r mut RedisImport<'c>,
    servers: &'r mut Servers,
    number: usize,
    field_ttls: FieldTtls,
    /// The keys that were stored, or reported as skipped.
    seen: KeySet,
}

impl DatabaseSync<'_, '_> {
    async fn scan(&mut self, master: &Address) -> Result<(), Failure> {
        let mut cursor = Bytes::from_static(b"0");
        loop {
            let source = self.servers.connection(master).await.map_err(Failure::failed)?;
            if !source.select(self.number).await? {
                let message =
                    format!("{} lists database {}, and refuses to select it", source.name, self.number);
                return Err(Failure::failed(message));
            }
            let reply = source.request(&[b"SCAN", &cursor, b"COUNT", SCAN_COUNT]).await?;
            let (next, mut keys) = scan_page(&reply).ok_or_else(|| source.fatal_reply(&reply, "SCAN"))?;
            keys.sort_unstable();
            keys.dedup();
            keys.retain(|key| !self.seen.contains(key));
            for batch in keys.chunks(BATCH_KEYS) {
                // Keys that no longer exist stay unseen, so `check_unseen` deletes them.
                self.copy(master, batch.to_vec()).await?;
            }
            if next == "0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Deletes the keys that the source no longer has, and copies those that the scan missed because they were written or moved while it
    /// ran.
    async fn check_unseen(&mut self, may_delete: bool) -> Result<(), Failure> {
        let seed = self.servers.seed.clone();
        let mut list = self.run.client.list(BUCKETS_OF_DATABASES[self.number], Listing::default())?;
        let (mut unseen, mut is_last) = (Vec::new(), false);
        while !is_last {
            let entry = list.next().await?;
            is_last = entry.is_none();
            unseen.extend(entry.map(|entry| entry.key).filter(|key| !self.seen.contains(key)));
            if unseen.is_empty() || unseen.len() < BATCH_KEYS && !is_last {
                continue;
            }
            for key in self.copy(&seed, std::mem::take(&mut unseen)).await? {
                let name = KeyName { database: self.number, key };
                if may_delete {
                    self.run.delete(name).await?;
                } else {
                    self.run.report.differs(Difference::Emptied, &name);
                }
            }
        }
        Ok(())
    }

    /// Copies keys from a server, following redirects. Returns the keys that do not exist.
    async fn copy(&mut self, server: &Address, keys: Vec<Bytes>) -> Result<Vec<Bytes>, Failure> {
        let first = Redirect { host: server.host.clone(), port: server.port, is_ask: false };
        let mut unresolved = Unresolved { gone: Vec::new(), redirected: BTreeMap::from([(first, keys)]) };
        for _ in 0..=REDIRECTS_MAX {
            for (target, keys) in std::mem::take(&mut unresolved.redirected) {
                self.copy_from(
                    &server.with_node(&target.host, target.port),
                    target.is_ask,
                    keys,
                    &mut unresolved,
                )
                .await?;
            }
        }
        for key in std::mem::take(&mut unresolved.redirected).into_values().flatten() {
            let reason = "the masters disagree on which of them owns it: import again".to_owned();
            self.handle_result(key, Err(Missing::Failed(reason)), &mut unresolved).await?;
        }
        Ok(unresolved.gone)
    }

    async fn copy_from(
        &mut self,
        server: &Address,
        is_asking: bool,
        keys: Vec<Bytes>,
        unresolved: &mut Unresolved,
    ) -> Result<(), Failure> {
        let field_ttls = self.field_ttls;
        let inspected = match self.servers.connection(server).await {
            Ok(source) => match source.select(self.number).await? {
                true => Fetcher { source, is_asking, field_ttls }.inspect(&keys).await?,
                false => keys.iter().map(|_| Err(Missing::Gone)).collect(),
            },
            Err(reason) => keys.iter().map(|_| Err(Missing::Failed(reason.clone()))).collect(),
        };
        let (mut batches, mut bytes) = (Vec::<Vec<_>>::new(), 0);
        for (key, typed) in keys.into_iter().zip(inspected) {
            let typed = match typed {
                Ok(typed) => typed,
                Err(missing) => {
                    self.handle_result(key, Err(missing), unresolved).await?;
                    continue;
                }
            };
            let size = typed.size.clone().unwrap_or_else(|reason| {
                self.run.report.remark_once("size", format!("{reason}, so fewer keys were read at a time"));
                ASSUMED_KEY_BYTES
            });
            bytes += size;
            match batches.last_mut() {
                Some(batch) if bytes <= BATCH_BYTES => batch.push(typed),
                _ => {
                    batches.push(vec![typed]);
                    bytes = size;
                }
            }
        }
        for batch in batches {
            let source = self.servers.connection(server).await.map_err(Failure::failed)?;
            let mut fetcher = Fetcher { source, is_asking, field_ttls: self.field_ttls };
            let values = fetcher.read(&batch).await?;
            self.field_ttls = fetcher.field_ttls;
            for (typed, value) in batch.into_iter().zip(values) {
                self.handle_result(typed.key, value, unresolved).await?;
            }
        }
        Ok(())
    }

    async fn handle_result(
        &mut self,
        key: Bytes,
        outcome: Result<Value, Missing>,
        unresolved: &mut Unresolved,
    ) -> Result<(), Failure> {
        let value = match outcome {
            Ok(value) => Ok(value),
            Err(Missing::Failed(reason)) => Err(reason),
            Err(Missing::Gone) => {
                unresolved.gone.push(key);
                return Ok(());
            }
            Err(Missing::Redirected(target)) => {
                unresolved.redirected.entry(target).or_default().push(key);
                return Ok(());
            }
        };
        self.seen.insert(&key);
        self.run.store(KeyName { database: self.number, key }, value).await
    }
}

/// The keys of a batch that were neither stored nor reported.
struct Unresolved {
    gone: Vec<Bytes>,
    redirected: BTreeMap<Redirect, Vec<Bytes>>,
}

/// Parses a SCAN reply into the next cursor and the keys.
fn scan_page(reply: &RespReply) -> Option<(Bytes, Vec<Bytes>)> {
    let [cursor, keys] = <[RespReply; 2]>::try_from(reply.clone().list()?).ok()?;
    Some((cursor.text()?, keys.texts()?))
}

const SCAN_COUNT: &[u8] = b"1000";
/// How many keys are inspected in one pipeline.
const BATCH_KEYS: usize = 100;
/// One pipeline reads keys up to this total memory usage on the server.
const BATCH_BYTES: i64 = 8 << 20;
/// The size to assume for a key if the server does not report it.
const ASSUMED_KEY_BYTES: i64 = 1 << 20;
const REDIRECTS_MAX: usize = 5;
