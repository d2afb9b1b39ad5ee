//! Error replies that many commands share. The texts are those of Redis 7.2, because clients match on them.

use gramme_wire::resp::Reply;

pub fn unknown_subcommand(command: &str, subcommand: &[u8]) -> Reply {
    let shown = String::from_utf8_lossy(&subcommand[..subcommand.len().min(SHOWN_BYTES_MAX)]);
    Reply::err(format_args!("unknown subcommand '{shown}'. Try {command} HELP."))
}

pub fn wrong_arity(name: &str) -> Reply {
    Reply::err(format_args!("wrong number of arguments for '{name}' command"))
}

/// How many bytes of a client's command an error quotes.
pub const SHOWN_BYTES_MAX: usize = 128;

/// Why a bucket with siblings refuses collections.
pub const NEEDS_LWW: &str = "hashes, sets and lists need a bucket of mode lww";
