//! The commands of Redis that this door does not have, and what to use instead.

/// The names of the commands, and the end of a sentence that begins with "instead:".
#[rustfmt::skip]
pub(super) const REFUSED: &[(&str, &str)] = &[
    ("fcall fcall_ro function",
        "EVAL, or SCRIPT LOAD and EVALSHA"),
    ("move swapdb",
        "SELECT the database in each client; a key moves by GET, SELECT, SET and DEL"),
    ("dump restore restore-asking migrate",
        "gramme export and import, or gramme backup and restore"),
    ("geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore",
        "keep the places in one value, or in a sorted set by their geohash"),
    ("pfdebug pfselftest",
        "GET, which returns the registers in the format of Redis"),
    ("failover psync replconf replicaof slaveof sync",
        "nothing: every node is a master, and copies go by themselves to the others"),
    ("bgrewriteaof bgsave lastsave save",
        "gramme backup; what is acknowledged is on disk already"),
    ("debug monitor",
        "gramme top, gramme doctor, or /metrics over HTTP"),
    ("shutdown",
        "end the process with SIGTERM"),
    ("lolwut module",
        "nothing: there are no modules"),
];
