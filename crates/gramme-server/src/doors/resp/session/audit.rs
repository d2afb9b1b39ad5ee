//! Says who is behind a connection, and records its flushes and admin commands in the audit log.

use super::Session;
use crate::doors::resp::{RespShard, word};
use crate::net::Door;
use crate::telemetry::activity::Sender;
use crate::telemetry::audit;
use crate::telemetry::metrics::RequestResult;
use crate::users::{DEFAULT, Principal};
use bytes::Bytes;
use gramme_commands::table::Entry;
use gramme_wire::resp::Reply;

impl Session {
    pub(in crate::doors::resp) fn sender(&self) -> Sender<'_> {
        let client = self.client_entry.client();
        let state = client.state();
        Sender {
            user: self.who().map(Principal::name),
            address: client.address,
            name: state.name.clone(),
            library: state.library.clone(),
            earlier_requests: self.request_count.get(),
        }
    }

    /// Records a flush or a change of settings in the audit log.
    pub(super) fn audit(&self, shard: &RespShard, entry: &Entry, args: &[Bytes], reply: &Reply) {
        let is_done = *reply == Reply::Ok;
        let mut action = match entry.name {
            "flushdb" | "flushall" => entry.name.to_uppercase(),
            "config" if word(&args[1]) == "set" => "CONFIG SET".to_owned(),
            _ => return,
        };
        // Refused arguments may hold a password, as those of `requirepass` do.
        for argument in args.iter().skip(2).filter(|_| is_done) {
            action = format!("{action} {}", String::from_utf8_lossy(argument));
        }
        let outcome = match reply {
            Reply::Ok => "done",
            Reply::Failed(_) => "failed, perhaps in part",
            _ => "refused",
        };
        self.log_audit(&format!("{action} (database {})", self.scope.database), outcome);
        let is_partial = matches!(reply, Reply::Error(text) if text.ends_with("(outcome=maybe_applied)"));
        if entry.name != "config" && (is_done || is_partial || reply.label() == RequestResult::MaybeApplied) {
            let bucket = (entry.name == "flushdb").then(|| self.scope.bucket());
            let result = if is_done { RequestResult::Ok } else { RequestResult::MaybeApplied };
            shard.metrics.activity.note_flush((&self.sender(), Door::Resp), entry.name, bucket, result);
        }
    }

    /// Records an action of this connection's user in the audit log.
    pub(in crate::doors::resp) fn log_audit(&self, action: &str, outcome: &str) {
        let who = self.who().map_or(DEFAULT, Principal::name);
        audit::log(who, self.client_entry.client().address, action, outcome);
    }
}
