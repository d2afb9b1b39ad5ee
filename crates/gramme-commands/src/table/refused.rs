//! The Redis commands that Gramme does not support, and what to use instead.

/// Pairs of space-separated command names and the advice that follows "instead:" in the error message.
#[rustfmt::skip]
pub(super) const REFUSED: &[(&str, &str)] = &[
    ("fcall fcall_ro function",
        "EVAL, or SCRIPT LOAD and EVALSHA"),
    ("move swapdb",
        "SELECT the database in each client; move a key with GET, SELECT, SET and DEL"),
    ("restore-asking migrate",
        "DUMP and RESTORE, or gramme export --to"),
    ("pfdebug pfselftest",
        "GET, which returns the registers in Redis's format"),
    ("failover psync replconf replicaof slaveof sync",
        "nothing: every node is a master, and replication is automatic"),
    ("bgrewriteaof bgsave lastsave save",
        "gramme backup; acknowledged writes are already on disk"),
    ("debug",
        "MONITOR, gramme top, gramme doctor, or /metrics over HTTP"),
    ("shutdown",
        "stop the process with SIGTERM"),
    ("lolwut module",
        "nothing: there are no modules"),
];
