//! CLIENT: lists, names, mutes and disconnects clients.

use super::blocked::unblock;
use super::{Session, unknown_subcommand, word, wrong_arity};
use crate::doors::resp::RespShard;
use crate::doors::resp::dispatch::handlers::ReplyFuture;
use crate::doors::resp::state::clients::Client;
use crate::users::{DEFAULT, Users};
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_wire::resp::Reply;
use std::sync::Arc;

/// Which replies a client has switched off with CLIENT REPLY.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Muted {
    No,
    /// The next replies are suppressed, up to this number.
    Next(u8),
    All,
}

/// `CLIENT subcommand [argument...]`.
pub(in crate::doors::resp) fn client<'a>(
    session: &'a mut Session,
    shard: &'a RespShard,
    args: &'a [Bytes],
) -> ReplyFuture<'a> {
    Box::pin(async move {
        match (&*word(&args[1]), &args[2..]) {
            ("unblock", [id, reason @ ..]) if reason.len() <= 1 => {
                unblock(shard, id, reason.first()).await.unwrap_or_else(|refusal| refusal)
            }
            ("tracking", [switch, options @ ..]) => {
                session.set_tracking(shard, switch, options).await.unwrap_or_else(|refusal| refusal)
            }
            ("caching", [answer]) => session.set_caching(answer),
            _ => session.client(shard, args),
        }
    })
}

impl Session {
    /// Returns whether the client gets the next reply. As in Redis, a subscriber always gets its confirmations.
    pub(in crate::doors::resp) fn takes_reply(&self, reply: &Reply) -> bool {
        match self.muted.get() {
            Muted::No => return true,
            Muted::Next(count) => self.muted.set(if count > 1 { Muted::Next(count - 1) } else { Muted::No }),
            Muted::All => {}
        }
        matches!(reply, Reply::Push(_) | Reply::Several(_))
    }

    fn client(&mut self, shard: &RespShard, args: &[Bytes]) -> Reply {
        let client = self.client_entry.client();
        match (&*word(&args[1]), &args[2..]) {
            ("id", []) => Reply::Integer(client.id),
            ("getredir", []) => Reply::Integer(client.state().redirect.unwrap_or(-1)),
            ("trackinginfo", []) => self.tracking_info(),
            ("info", []) => Reply::Verbatim(format!("{client}\n")),
            ("getname", []) if client.state().name.is_empty() => Reply::Null,
            ("getname", []) => Reply::Value(client.state().name.clone()),
            ("setname", [name]) => match is_name(name) {
                true => {
                    client.state().name = Bytes::copy_from_slice(name);
                    Reply::Ok
                }
                false => bad_name(),
            },
            ("setinfo", [attribute, value]) => match &*word(attribute) {
                known @ ("lib-name" | "lib-ver") if !is_name(value) => {
                    Reply::err(format_args!("{known} cannot contain spaces, newlines or special characters."))
                }
                "lib-name" => {
                    client.state().library = Bytes::copy_from_slice(value);
                    Reply::Ok
                }
                "lib-ver" => {
                    client.state().library_version = Bytes::copy_from_slice(value);
                    Reply::Ok
                }
                _ => Reply::err(format_args!("Unrecognized option '{}'", String::from_utf8_lossy(attribute))),
            },
            ("list", options) => list(&shard.redis.clients.all(), options),
            ("kill", [_, ..]) => {
                let service = &shard.service;
                self.kill(&shard.redis.clients.all(), &service.cluster.users, &args[2..])
            }
            ("reply", [mode]) => {
                self.muted.set(match (&*word(mode), self.muted.get()) {
                    ("on", _) => Muted::No,
                    ("off", _) | ("skip", Muted::All) => Muted::All,
                    // Suppress two replies: the one to CLIENT REPLY SKIP itself, and the next.
                    ("skip", _) => Muted::Next(2),
                    _ => return Reply::err("syntax error"),
                });
                Reply::Ok
            }
            // A node evicts neither clients nor keys to free memory, so these options have no effect.
            ("no-evict" | "no-touch", [switch]) if matches!(&*word(switch), "on" | "off") => Reply::Ok,
            ("no-evict" | "no-touch", [_]) => Reply::err("syntax error"),
            (known, _) if SUBCOMMANDS.contains(&known) => wrong_arity(&format!("client|{known}")),
            _ => unknown_subcommand("CLIENT", &args[1]),
        }
    }

    /// `CLIENT KILL address` and `CLIENT KILL option value...`.
    fn kill(&mut self, clients: &[Arc<Client>], users: &Users, args: &[Bytes]) -> Reply {
        let own = self.client_entry.client().id;
        if let [address] = args {
            return match clients.iter().find(|client| client.address.to_string().as_bytes() == &**address) {
                Some(found) => {
                    self.kill_client(found);
                    Reply::Ok
                }
                None => Reply::err("No such client"),
            };
        }
        let (mut matching, mut skip_own) = (clients.to_vec(), true);
        for pair in args.chunks(2) {
            let [option, value] = pair else { return Reply::err("syntax error") };
            match &*word(option) {
                "id" => match integer(value) {
                    Ok(id) if id > 0 => matching.retain(|client| client.id == id),
                    _ => return Reply::err("client-id should be greater than 0"),
                },
                "addr" => matching.retain(|client| client.address.to_string().as_bytes() == &**value),
                "laddr" => matching.retain(|client| client.door.to_string().as_bytes() == &**value),
                "type" => match kind(value) {
                    Ok(listens) => matching.retain(|client| listens == Some(client.state().is_subscribed())),
                    Err(error) => return error,
                },
                "user" => {
                    let user = String::from_utf8_lossy(value);
                    if user != DEFAULT && users.get(&user).is_none() {
                        return Reply::err(format_args!("No such user '{user}'"));
                    }
                    matching.retain(|client| client.state().user == user);
                }
                "skipme" if word(value) == "yes" => skip_own = true,
                "skipme" if word(value) == "no" => skip_own = false,
                _ => return Reply::err("syntax error"),
            }
        }
        matching.retain(|client| !skip_own || client.id != own);
        matching.iter().for_each(|client| self.kill_client(client));
        Reply::Integer(matching.len() as i64)
    }

    fn kill_client(&mut self, client: &Client) {
        match client.id == self.client_entry.client().id {
            true => self.end(),
            false => client.kill(),
        }
    }
}

/// `CLIENT LIST [TYPE type | ID id...]`.
fn list(clients: &[Arc<Client>], options: &[Bytes]) -> Reply {
    let (mut ids, mut listens) = (None, None);
    match options {
        [] => {}
        [option, value] if word(option) == "type" => match kind(value) {
            Ok(wanted) => listens = Some(wanted),
            Err(error) => return error,
        },
        [option, wanted @ ..] if word(option) == "id" && !wanted.is_empty() => {
            match wanted.iter().map(|id| integer(id)).collect::<Result<Vec<i64>, Reply>>() {
                Ok(wanted) => ids = Some(wanted),
                Err(_) => return Reply::err("Invalid client ID"),
            }
        }
        _ => return Reply::err("syntax error"),
    }
    let is_wanted = |client: &&Arc<Client>| {
        ids.as_ref().is_none_or(|ids| ids.contains(&client.id))
            && listens.is_none_or(|listens| listens == Some(client.state().is_subscribed()))
    };
    Reply::Verbatim(clients.iter().filter(is_wanted).map(|client| format!("{client}\n")).collect())
}

/// Returns whether clients of this type are subscribers, or `None` for a type that this door never has.
fn kind(name: &[u8]) -> Result<Option<bool>, Reply> {
    match &*String::from_utf8_lossy(name).to_ascii_lowercase() {
        "normal" => Ok(Some(false)),
        "pubsub" => Ok(Some(true)),
        "master" | "replica" | "slave" => Ok(None),
        _ => Err(Reply::err(format_args!("Unknown client type '{}'", String::from_utf8_lossy(name)))),
    }
}

pub(super) fn is_name(name: &[u8]) -> bool {
    name.iter().all(u8::is_ascii_graphic)
}

pub(super) fn bad_name() -> Reply {
    Reply::err("Client names cannot contain spaces, newlines or special characters.")
}

const SUBCOMMANDS: [&str; 14] = [
    "id",
    "info",
    "getname",
    "setname",
    "setinfo",
    "kill",
    "no-evict",
    "no-touch",
    "reply",
    "unblock",
    "tracking",
    "caching",
    "getredir",
    "trackinginfo",
];
