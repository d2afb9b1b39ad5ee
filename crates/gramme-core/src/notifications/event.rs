//! All events, with the names and classes that Redis 7.2 gives them.

macro_rules! events {
    ($($class:literal: $($event:ident $name:literal),*;)*) => {
        /// A keyspace event. Its number is sent between nodes, so new events go at the end.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Event {
            $($($event,)*)*
        }

        /// Each event with its name and the letter of its class, by number.
        const EVENTS: &[(Event, &str, u8)] = &[$($((Event::$event, $name, $class),)*)*];
    };
}

events! {
    b'g': Del "del", Expire "expire", Persist "persist", RenameFrom "rename_from", RenameTo "rename_to",
        CopyTo "copy_to";
    b'$': Set "set", Append "append", Setrange "setrange", Incrby "incrby", Incrbyfloat "incrbyfloat",
        Setbit "setbit", Pfadd "pfadd";
    b'l': Lpush "lpush", Rpush "rpush", Lpop "lpop", Rpop "rpop", Linsert "linsert", Lset "lset", Lrem "lrem",
        Ltrim "ltrim", Sortstore "sortstore";
    b's': Sadd "sadd", Srem "srem", Spop "spop", Sinterstore "sinterstore", Sunionstore "sunionstore",
        Sdiffstore "sdiffstore";
    b'h': Hset "hset", Hdel "hdel", Hincrby "hincrby", Hincrbyfloat "hincrbyfloat";
    b'z': Zadd "zadd", Zincr "zincr", Zrem "zrem", Zpopmin "zpopmin", Zpopmax "zpopmax",
        Zremrangebyrank "zremrangebyrank", Zremrangebyscore "zremrangebyscore", Zremrangebylex "zremrangebylex",
        Zrangestore "zrangestore", Zunionstore "zunionstore", Zinterstore "zinterstore", Zdiffstore "zdiffstore";
    b't': Xadd "xadd", Xtrim "xtrim", Xdel "xdel", Xsetid "xsetid", XgroupCreate "xgroup-create",
        XgroupSetid "xgroup-setid", XgroupDestroy "xgroup-destroy", XgroupCreateconsumer "xgroup-createconsumer",
        XgroupDelconsumer "xgroup-delconsumer";
    b'x': Expired "expired";
    b'n': New "new";
    b'm': Keymiss "keymiss";
    b'e': Evicted "evicted";
    b'z': Geosearchstore "geosearchstore", Georadiusstore "georadiusstore";
    b'h': Hexpire "hexpire", Hpersist "hpersist", Hexpired "hexpired";
    b'g': Restore "restore";
}

impl Event {
    pub fn from_number(number: u8) -> Option<Event> {
        EVENTS.get(usize::from(number)).map(|(event, ..)| *event)
    }

    pub fn name(self) -> &'static str {
        EVENTS[self as usize].1
    }

    pub(super) fn class(self) -> u8 {
        EVENTS[self as usize].2
    }
}
