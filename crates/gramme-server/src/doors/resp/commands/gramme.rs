//! GRAMME.GET, GRAMME.PUT, GRAMME.RESOLVE and GRAMME.DEL, which give Redis clients siblings and contexts.

mod options;

use crate::doors::resp::word;
use crate::keys::{KeyClient, ShardHandle, unless_condition_failed, written_at};
use crate::service::Service;
use crate::telemetry::metrics;
use crate::telemetry::metrics::Op;
use bytes::Bytes;
use gramme_core::record::{Content, tag_of};
use gramme_core::{Context, Key, RequestId, Sibling, View};
use gramme_node::request::{Get, Got};
use gramme_text::time;
use gramme_wire::resp::Reply;
use gramme_wire::transact::Deleted;
use gramme_wire::{Done, Failure, Put};
use options::{DEL_OPTIONS, GET_OPTIONS, Options, PUT_OPTIONS};

/// A command with validated arguments.
pub(crate) struct Command {
    key: Key,
    timeout_ms: u64,
    kind: CommandKind,
}

enum CommandKind {
    Get(Get),
    Put(Put),
    /// Deletes a key. Without a context, the command reads the key first, and deletes what it has read.
    Delete(Put),
}

impl Command {
    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    /// Returns the command's operation label in the metrics.
    pub(crate) fn op(&self) -> Op {
        match self.kind {
            CommandKind::Get(_) => Op::Get,
            CommandKind::Put(_) => Op::Put,
            CommandKind::Delete(_) => Op::Delete,
        }
    }

    pub(crate) async fn run(&self, client: &KeyClient<'_>) -> Result<Reply, Box<Failure>> {
        match &self.kind {
            CommandKind::Get(get) => {
                let got = client.read_as(get.clone(), self.timeout_ms).await?;
                Ok(read_reply(&client.shard.service, &self.key, &got))
            }
            CommandKind::Put(put) => self.write(client, put, put.context.clone()).await,
            CommandKind::Delete(put) => {
                let mut context = put.context.clone();
                if context.is_none()
                    && put.expect.is_none()
                    && !client.shard.service.requires_context(&self.key).await?
                {
                    let got = client.read_as(Get::new(self.key.clone()), self.timeout_ms).await?;
                    if got.is_nothing_to_delete(put.request) {
                        return Ok(Reply::Null);
                    }
                    context = Some(got.context);
                }
                self.write(client, put, context).await
            }
        }
    }

    /// Has the audit log name the key, if this reply says that it was deleted.
    pub(crate) fn note_delete(&self, shard: &ShardHandle, reply: &Reply) {
        if self.op() == Op::Delete && *reply != Reply::Null && shard.node.audits_deletes(self.key.bucket()) {
            let deleted = Deleted { key: self.key.clone(), command: "GRAMME.DEL".into() };
            shard.receipts.borrow_mut().deleted.push((deleted, metrics::RequestResult::Ok));
        }
    }

    /// Writes the key. If the write's condition fails, the reply is nil, as with SET NX.
    async fn write(
        &self,
        client: &KeyClient<'_>,
        put: &Put,
        context: Option<Context>,
    ) -> Result<Reply, Box<Failure>> {
        // A client that gives no request id does not retry, so a random id is enough.
        let request =
            if put.request == RequestId::default() { client.shard.random.request_id() } else { put.request };
        let put = Put { context, request, ..put.clone() };
        let done = unless_condition_failed(client.write_as(put, self.timeout_ms).await)?;
        Ok(done.map_or(Reply::Null, |done| write_reply(&client.shard.service, &self.key, request, &done)))
    }
}

/// Builds the reply to a read: all siblings, including tombstones, regardless of the bucket's mode.
fn read_reply(service: &Service, key: &Key, got: &Got) -> Reply {
    let view = got.record.view(got.mode, got.now_ms);
    let (deleted, label) = match view {
        View::Missing => (false, metrics::RequestResult::NotFound),
        View::Deleted => (true, metrics::RequestResult::NotFound),
        View::One(_) => (false, metrics::RequestResult::Ok),
        View::Siblings(_) => (false, metrics::RequestResult::Siblings),
    };
    // A key that was never written has no context.
    let known = view != View::Missing;
    let context = known.then(|| got.context.to_token(key, &service.cluster.secrets().current));
    let etag = known.then(|| tag_text(got.etag()));
    let siblings = got.record.siblings().iter().map(|sibling| sibling_reply(sibling, got.now_ms)).collect();
    let map = Reply::Map(vec![
        pair("context", text_or_null(context)),
        pair("etag", text_or_null(etag)),
        pair("deleted", Reply::Boolean(deleted)),
        pair("siblings", Reply::Array(siblings)),
        pair("acks", Reply::Integer(got.acks.total().into())),
        pair("homes", Reply::Integer(got.acks.homes.into())),
        pair("fallbacks", Reply::Integer(got.acks.fallbacks.into())),
    ]);
    Reply::Counted(label, Box::new(map))
}

fn sibling_reply(sibling: &Sibling, now_ms: u64) -> Reply {
    let value = sibling.live_value(now_ms);
    let bytes = |bytes: &Bytes| Reply::Value(bytes.clone());
    Reply::Map(vec![
        pair("id", Reply::Text(sibling.dot.to_string())),
        pair("value", value.map_or(Reply::Null, bytes)),
        pair("deleted", Reply::Boolean(value.is_none())),
        pair("content_type", bytes(&sibling.content_type)),
        pair(
            "meta",
            Reply::Map(sibling.meta.iter().map(|(name, value)| (bytes(name), bytes(value))).collect()),
        ),
        pair("time", Reply::Text(written_at(sibling).unwrap_or_default())),
        pair("expires", text_or_null(sibling.expires_ms().map(time::iso))),
        pair("node", Reply::Text(sibling.author.to_string())),
    ])
}

/// Builds the reply to a write.
fn write_reply(service: &Service, key: &Key, request: RequestId, done: &Done) -> Reply {
    // Return an ETag only if the key has no siblings, since the tag would cover all of them.
    let etag = (done.siblings == 1 && done.dot.n > 0).then(|| tag_text(tag_of([done.dot])));
    Reply::Map(vec![
        pair("context", Reply::Text(done.context.to_token(key, &service.cluster.secrets().current))),
        pair("etag", text_or_null(etag)),
        pair("siblings", Reply::Integer(done.siblings.into())),
        pair("acks", Reply::Integer(done.acks.total().into())),
        pair("homes", Reply::Integer(done.acks.homes.into())),
        pair("fallbacks", Reply::Integer(done.acks.fallbacks.into())),
        pair("buffered", Reply::Boolean(done.buffered)),
        pair("id", Reply::Text(request.to_string())),
        pair("node", Reply::Text(done.coordinator.to_string())),
    ])
}

fn pair(name: &str, value: Reply) -> (Reply, Reply) {
    (Reply::Text(name.into()), value)
}

fn text_or_null(text: Option<String>) -> Reply {
    text.map_or(Reply::Null, Reply::Text)
}

fn tag_text(tag: u64) -> String {
    format!("{tag:016x}")
}

/// `GRAMME.GET key [option...]`.
pub(crate) fn get(args: &[Bytes], bucket: &'static str, service: &Service) -> Result<Command, Reply> {
    let options = Options::read("GRAMME.GET", bucket, &args[2..], &GET_OPTIONS, service)?;
    let key = options.key(&args[1])?;
    let get = options.get(&key, service)?;
    Ok(Command { key, timeout_ms: options.timeout_ms, kind: CommandKind::Get(get) })
}

/// `GRAMME.RESOLVE key CONTEXT context value [option...]`: a put that must have the context of the siblings.
pub(crate) fn resolve(args: &[Bytes], bucket: &'static str, service: &Service) -> Result<Command, Reply> {
    if word(&args[2]) != "context" {
        return Err(Reply::err(
            "GRAMME.RESOLVE needs the context of the read that returned the siblings: GRAMME.RESOLVE key CONTEXT context value",
        ));
    }
    let options = [&args[2..4], &args[5..]].concat();
    write("GRAMME.RESOLVE", bucket, &args[1], &args[4], &options, service)
}

/// `GRAMME.PUT key value [option...]`.
pub(crate) fn put(args: &[Bytes], bucket: &'static str, service: &Service) -> Result<Command, Reply> {
    write("GRAMME.PUT", bucket, &args[1], &args[2], &args[3..], service)
}

fn write(
    command: &'static str,
    bucket: &'static str,
    key: &Bytes,
    value: &Bytes,
    options: &[Bytes],
    service: &Service,
) -> Result<Command, Reply> {
    let options = Options::read(command, bucket, options, &PUT_OPTIONS, service)?;
    let key = options.key(key)?;
    let put = options.put(&key, Content::Value(value.clone()), service)?;
    Ok(Command { key, timeout_ms: options.timeout_ms, kind: CommandKind::Put(put) })
}

/// `GRAMME.DEL key [option...]`.
pub(crate) fn delete(args: &[Bytes], bucket: &'static str, service: &Service) -> Result<Command, Reply> {
    let options = Options::read("GRAMME.DEL", bucket, &args[2..], &DEL_OPTIONS, service)?;
    let key = options.key(&args[1])?;
    let put = options.put(&key, Content::Tombstone, service)?;
    Ok(Command { key, timeout_ms: options.timeout_ms, kind: CommandKind::Delete(put) })
}
