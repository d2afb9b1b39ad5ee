//! The subcommands of each command, as `HELP` lists them.

use gramme_wire::resp::Reply;

/// Returns the reply to `<command> HELP`, or `None` if the command has no subcommands. The name must be in lower case.
pub(in crate::doors::resp) fn reply(command: &str) -> Option<Reply> {
    let (_, subcommands) = SUBCOMMANDS.iter().find(|(name, _)| *name == command)?;
    let name = command.to_ascii_uppercase();
    let mut lines = vec![format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")];
    for (usage, description) in subcommands.iter().chain([&("HELP", "Prints this help.")]) {
        lines.extend([(*usage).to_owned(), format!("    {description}")]);
    }
    Some(Reply::texts(lines))
}

/// Whether a command has subcommands. The name must be in lower case.
pub(in crate::doors::resp) fn has_subcommands(command: &str) -> bool {
    SUBCOMMANDS.iter().any(|(name, _)| *name == command)
}

type Usage = (&'static str, &'static str);

const SUBCOMMANDS: &[(&str, &[Usage])] = &[
    (
        "script",
        &[
            ("EXISTS <sha1> [<sha1> ...]", "Returns whether these scripts are in this node's script cache."),
            ("FLUSH [ASYNC|SYNC]", "Empties the script cache."),
            ("KILL", "Aborts the script that blocks a strict database. It changes nothing."),
            ("LOAD <script>", "Caches a script for EVALSHA, and returns its SHA-1."),
        ],
    ),
    (
        "acl",
        &[
            ("CAT [<category>]", "Returns the categories, or the commands of one."),
            ("DELUSER <user> [...]", "Removes users."),
            ("GENPASS [<bits>]", "Returns a random password."),
            ("GETUSER <user>", "Returns a user's permissions."),
            ("LIST", "Returns the rules of all users."),
            ("SETUSER <user> [<rule> ...]", "Adds or changes a user."),
            ("USERS", "Returns the names of all users."),
            ("WHOAMI", "Returns the user of this connection."),
        ],
    ),
    (
        "client",
        &[
            (
                "CACHING (YES|NO)",
                "Decides whether the keys of the next command are tracked, with OPTIN or OPTOUT.",
            ),
            ("GETNAME", "Returns the name of this connection."),
            ("GETREDIR", "Returns the id of the connection that gets this one's invalidations."),
            ("ID", "Returns the id of this connection."),
            ("INFO", "Returns information about this connection."),
            ("KILL <ip:port>", "Closes the connection from this address."),
            (
                "KILL <option> <value> [<option> <value> [...]]",
                "Closes connections. Options are ADDR, ID, LADDR, SKIPME (YES|NO), TYPE (NORMAL|PUBSUB) and USER.",
            ),
            ("LIST [TYPE (NORMAL|PUBSUB) | ID <id> [...]]", "Returns information about the connections."),
            ("NO-EVICT (ON|OFF)", "Has no effect: no client is evicted."),
            ("NO-TOUCH (ON|OFF)", "Has no effect: no key is evicted."),
            ("REPLY (ON|OFF|SKIP)", "Switches replies on or off, or skips the next one."),
            ("SETINFO (LIB-NAME|LIB-VER) <value>", "Sets the client's library name or version."),
            ("SETNAME <name>", "Sets the name of this connection."),
            (
                "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]] [OPTIN] [OPTOUT] [NOLOOP]",
                "Switches invalidations for a client-side cache on or off.",
            ),
            ("TRACKINGINFO", "Returns the tracking options of this connection."),
            ("UNBLOCK <id> [TIMEOUT|ERROR]", "Unblocks a blocked client."),
        ],
    ),
    (
        "cluster",
        &[
            ("COUNTKEYSINSLOT <slot>", "Counts the keys of a slot. It scans all keys."),
            ("INFO", "Returns whether this node can serve, and how many nodes it reaches."),
            ("KEYSLOT <key>", "Returns the slot of a key."),
            ("LINKS", "Returns nothing."),
            ("MYID", "Returns the name of this node."),
            ("MYSHARDID", "Returns the id of the only shard."),
            ("NODES", "Returns the nodes with their slots, as text."),
            ("REPLICAS <id>", "Returns the other nodes, if this is the client's master."),
            ("SHARDS", "Returns the nodes with their slots."),
            ("SLOTS", "Returns the slots with their nodes."),
        ],
    ),
    (
        "command",
        &[
            ("(no subcommand)", "Returns details of all commands."),
            ("COUNT", "Returns the number of commands."),
            ("DOCS [<command> ...]", "Returns the documentation of commands."),
            ("GETKEYS <full command>", "Returns the keys among the arguments of a command."),
            ("INFO [<command> ...]", "Returns details of some commands."),
            (
                "LIST [FILTERBY (MODULE <name>|ACLCAT <category>|PATTERN <pattern>)]",
                "Returns the names of commands.",
            ),
        ],
    ),
    (
        "config",
        &[
            ("GET <pattern> [...]", "Returns the parameters whose names match."),
            ("RESETSTAT", "Resets the counters of INFO."),
            (
                "SET <name> <value> [...]",
                "Sets notify-keyspace-events, or encoding parameters, which have no effect.",
            ),
        ],
    ),
    (
        "latency",
        &[
            ("HISTORY <event>", "Returns when the event occurred, and how many milliseconds it took."),
            ("LATEST", "Returns the last occurrence of the event `command`, a slow command."),
            ("RESET [<event> ...]", "Resets the latency history."),
        ],
    ),
    ("memory", &[("USAGE <key> [SAMPLES <count>]", "Estimates a key's memory usage on one node.")]),
    (
        "object",
        &[
            ("ENCODING <key>", "Returns the encoding that Redis would use for the value of a key."),
            (
                "FREQ <key>",
                "Returns a logarithmic count of the key's recent requests, if it is among the hottest.",
            ),
        ],
    ),
    (
        "pubsub",
        &[
            ("CHANNELS [<pattern>]", "Returns the channels that have subscribers."),
            ("NUMPAT", "Returns the number of patterns to which clients have subscribed."),
            ("NUMSUB [<channel> ...]", "Returns the number of subscribers of each channel."),
            ("SHARDCHANNELS [<pattern>]", "Returns the shard channels that have subscribers."),
            ("SHARDNUMSUB [<channel> ...]", "Returns the number of subscribers of each shard channel."),
        ],
    ),
    (
        "sentinel",
        &[
            ("CKQUORUM <name>", "Checks whether this node can serve."),
            (
                "GET-MASTER-ADDR-BY-NAME <name>",
                "Returns the address of the master: the first node that is up.",
            ),
            ("MASTER <name>", "Returns the state of the master."),
            ("MASTERS", "Returns a list with the state of the master."),
            ("MYID", "Returns the name of this node."),
            ("REPLICAS <name>", "Returns nothing: every node accepts writes."),
            ("SENTINELS <name>", "Returns the other nodes."),
        ],
    ),
    (
        "slowlog",
        &[
            ("GET [<count>]", "Returns the latest slow commands: 10 by default, all with -1."),
            ("LEN", "Returns the length of the slow log."),
            ("RESET", "Clears the slow log."),
        ],
    ),
    (
        "xgroup",
        &[
            (
                "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
                "Creates a group that reads after this id.",
            ),
            ("CREATECONSUMER <key> <group> <consumer>", "Adds a consumer."),
            ("DELCONSUMER <key> <group> <consumer>", "Removes a consumer with its pending entries."),
            ("DESTROY <key> <group>", "Removes a group."),
            ("SETID <key> <group> <id|$> [ENTRIESREAD <count>]", "Sets the last delivered id of a group."),
        ],
    ),
    (
        "xinfo",
        &[
            ("CONSUMERS <key> <group>", "Describes the consumers of a group."),
            ("GROUPS <key>", "Describes the groups of a stream."),
            ("STREAM <key> [FULL [COUNT <count>]]", "Describes a stream."),
        ],
    ),
];
