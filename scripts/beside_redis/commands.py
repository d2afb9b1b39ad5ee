"""Random commands: what each may look like is in TABLE."""

import re
import time
from typing import NamedTuple

# A word in capitals stands for itself, a small one for a value of POOLS. [A|B x] may be there, as A or as B with an x. keys* is how many
# there are, and then the keys; weight* is as many weights. A command with several lines takes one of them.
TABLE = """
GET string
SET string value [EX life|PX life|EXAT second|PXAT millisecond|KEEPTTL] [NX|XX] [GET]
SETEX string life value
PSETEX string life value
SETNX string value
GETSET string value
GETDEL string
GETEX string [EX life|PX life|EXAT second|PXAT millisecond|PERSIST]
APPEND string value
STRLEN string
GETRANGE string number number
SUBSTR string number number
GETBIT string number
SETRANGE string number value
MGET string string string
MSET string value string value
MSETNX string value string value
INCR string
DECR string
INCRBY string number
DECRBY string number
INCRBYFLOAT string fraction
LCS string string [LEN] [IDX] [MINMATCHLEN index] [WITHMATCHLEN]
SET string value IFEQ|IFNE value [EX life|KEEPTTL] [GET]
SET string value IFDEQ|IFDNE digest [PX life] [GET]
DELEX key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest]
DIGEST string
MSETEX 1 string value [NX|XX] [EX life|PX life|EXAT second|PXAT millisecond|KEEPTTL]
MSETEX 2 string value string value [NX|XX] [EX life|KEEPTTL]

SETBIT string offset bit
BITCOUNT string
BITCOUNT string position position [BYTE|BIT]
BITPOS string bit [position]
BITPOS string bit position position [BYTE|BIT]
BITOP AND|OR|XOR string string [string] [string]
BITOP NOT string string
BITFIELD string [GET field place] [SET field place integer] [INCRBY field place integer] [OVERFLOW overflow]
BITFIELD string OVERFLOW overflow SET|INCRBY field place integer INCRBY field place integer
BITFIELD_RO string [GET field place] [GET field place]

PFADD sketch [element] [visitor]
PFADD sketch visitor*
PFCOUNT sketch [sketch]
PFMERGE sketch [sketch] [sketch]
GET sketch
DEL sketch

DEL key [key]
UNLINK key
EXISTS key key key
TOUCH key key
TYPE key
TTL key
PTTL key
EXPIRETIME key
PEXPIRETIME key
EXPIRE key life [NX|XX|GT|LT]
PEXPIRE key life [NX|XX|GT|LT]
EXPIREAT key second [NX|XX|GT|LT]
PEXPIREAT key millisecond [NX|XX|GT|LT]
PERSIST key
RENAME key key
RENAMENX key key
COPY key key [REPLACE]
OBJECT ENCODING key
KEYS pattern
SCAN 0 [MATCH pattern] [COUNT count] [TYPE type]
RANDOMKEY
DBSIZE
FLUSHDB
FLUSHALL
SELECT number
ECHO value
PING value
QUIT word
MULTI
EXEC
DISCARD
WATCH key key
UNWATCH

HSET hash element value [element value]
HMSET hash element value [element value]
HSETNX hash element value
HGET hash element
HMGET hash element element
HGETALL hash
HDEL hash element element
HLEN hash
HKEYS hash
HVALS hash
HEXISTS hash element
HSTRLEN hash element
HINCRBY hash element number
HINCRBYFLOAT hash element fraction
HRANDFIELD hash
HRANDFIELD hash all [WITHVALUES]
HRANDFIELD hash some [WITHVALUES]
HSCAN hash cursor [MATCH pattern] [COUNT count]
HEXPIRE hash life [NX|XX|GT|LT] FIELDS element*
HPEXPIRE hash life [NX|XX] FIELDS element*
HEXPIREAT hash second [NX|XX|GT|LT] FIELDS element*
HPEXPIREAT hash millisecond [NX|XX|GT|LT] FIELDS element*
HPERSIST hash FIELDS element*
HTTL hash FIELDS element*
HPTTL hash FIELDS element*
HEXPIRETIME hash FIELDS element*
HPEXPIRETIME hash FIELDS element*
HGETDEL hash FIELDS element*
HGETEX hash [EX life|PX life|EXAT second|PXAT millisecond|PERSIST] FIELDS element*
HSETEX hash [FNX|FXX] [EX life|PX life|EXAT second|PXAT millisecond|KEEPTTL] FIELDS 1 element value
HSETEX hash [FNX|FXX] [EX life|KEEPTTL] FIELDS 2 element value element value

SADD set element element [element] [element]
SREM set element element
SMEMBERS set
SCARD set
SISMEMBER set element
SMISMEMBER set element element
SMOVE set set element
SINTER set set
SUNION set set
SDIFF set set
SINTERSTORE set set set
SUNIONSTORE set set set
SDIFFSTORE set set set
SINTERCARD set* [LIMIT count]
SPOP set all
SRANDMEMBER set
SRANDMEMBER set all
SRANDMEMBER set some
SSCAN set cursor [MATCH pattern] [COUNT count]

ZADD zset [NX|XX] [GT|LT] [CH] [INCR] score element
ZADD zset [NX|XX] [GT|LT] [CH] score element score element score element
ZADD zset score element score element score element score element score element
ZADD lexes 0 element 0 element 0 element 0 element
ZREM zset element element
ZREM lexes element
ZSCORE zset element
ZMSCORE zset element element
ZCARD zset
ZCOUNT zset limit limit
ZLEXCOUNT lexes text text
ZINCRBY zset score element
ZRANGE zset index index [REV] [WITHSCORES]
ZRANGE zset limit limit BYSCORE [REV] [LIMIT index index] [WITHSCORES]
ZRANGE lexes text text BYLEX [REV] [LIMIT index index]
ZRANGE zset index index [REV] [LIMIT index index] [WITHSCORES] [BYLEX]
ZRANGESTORE zset zset index index [REV]
ZRANGESTORE zset zset limit limit BYSCORE [REV] [LIMIT index index]
ZRANGESTORE zset lexes text text BYLEX [REV] [LIMIT index index]
ZRANGEBYSCORE zset limit limit [WITHSCORES] [LIMIT index index]
ZREVRANGEBYSCORE zset limit limit [WITHSCORES] [LIMIT index index]
ZRANGEBYLEX lexes text text [LIMIT index index]
ZREVRANGEBYLEX lexes text text [LIMIT index index]
ZREVRANGE zset index index [WITHSCORES]
ZRANK zset element
ZRANK zset element WITHSCORE
ZREVRANK zset element
ZREVRANK zset element WITHSCORE
ZREMRANGEBYRANK zset index index
ZREMRANGEBYSCORE zset limit limit
ZREMRANGEBYLEX lexes text text
ZPOPMIN zset [index]
ZPOPMAX zset [index]
ZMPOP zset* MIN|MAX [COUNT count]
ZUNION zsets* [WEIGHTS weight*] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]
ZINTER zsets* [WEIGHTS weight*] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]
ZDIFF zsets* [WITHSCORES]
ZUNIONSTORE zset zsets* [WEIGHTS weight*] [AGGREGATE SUM|MIN|MAX]
ZINTERSTORE zset zsets* [WEIGHTS weight*] [AGGREGATE SUM|MIN|MAX]
ZDIFFSTORE zset zsets*
ZINTERCARD zsets* [LIMIT count]
ZRANDMEMBER zset
ZRANDMEMBER zset all [WITHSCORES]
ZRANDMEMBER zset some [WITHSCORES]
ZSCAN zset cursor [MATCH pattern] [COUNT count]
BZPOPMIN zset zset wait
BZPOPMAX zset zset wait
BZMPOP wait zset* MIN|MAX [COUNT count]

LPUSH list element [element] [element]
RPUSH list element [element] [element]
LPUSHX list element [element]
RPUSHX list element [element]
LPOP list [index]
RPOP list [index]
LLEN list
LRANGE list index index
LINDEX list index
LSET list index element
LINSERT list BEFORE|AFTER element element
LREM list index element
LTRIM list index index
LPOS list element [RANK index] [COUNT index] [MAXLEN index]
LMOVE list list LEFT|RIGHT LEFT|RIGHT
RPOPLPUSH list list
LMPOP list* LEFT|RIGHT [COUNT count]
BLPOP list list wait
BRPOP list list wait
BLMOVE list list LEFT|RIGHT LEFT|RIGHT wait
BRPOPLPUSH list list wait
BLMPOP wait list* LEFT|RIGHT [COUNT count]

XADD stream [NOMKSTREAM] [MAXLEN count|MAXLEN = count|MINID id] new element value [element value]
XADD stream new element value
XTRIM stream MAXLEN [=] count
XTRIM stream MINID [=] id
XDEL stream id id
XDELEX stream [KEEPREF|DELREF|ACKED] IDS id*
XACKDEL stream group [KEEPREF|DELREF|ACKED] IDS id*
XLEN stream
XREAD [COUNT count] STREAMS stream stream after +
XRANGE stream first last [COUNT index]
XREVRANGE stream last first [COUNT index]
XREAD [COUNT count] STREAMS stream after
XREAD [COUNT count] STREAMS stream stream after after
XSETID stream id [ENTRIESADDED count] [MAXDELETEDID id]
XGROUP CREATE stream group after [MKSTREAM]
XGROUP CREATE stream group 0 MKSTREAM
XGROUP SETID stream group after [ENTRIESREAD 0]
XGROUP DESTROY stream group
XGROUP CREATECONSUMER stream group EVE
XGROUP DELCONSUMER stream group consumer
XREADGROUP GROUP group consumer [COUNT count] [NOACK] STREAMS stream unread
XREADGROUP GROUP group consumer [COUNT count] STREAMS stream stream unread unread
XACK stream group id id
XPENDING stream group
XPENDING stream group first last count [consumer]
XPENDING stream group IDLE idle first last count [consumer]
XCLAIM stream group consumer idle id id [IDLE 9000000] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]
XAUTOCLAIM stream group consumer idle first [COUNT count] [JUSTID]
XINFO STREAM stream [FULL|FULL COUNT count]
XINFO GROUPS stream
XINFO CONSUMERS stream group

GEOADD places [NX|XX] [CH] longitude latitude element longitude latitude element
GEOPOS places element element
GEOHASH places element element
GEODIST places element element [unit]
GEOSEARCH places FROMMEMBER element BYRADIUS length unit [ASC|DESC] [COUNT count] [WITHDIST] [WITHHASH] [WITHCOORD]
GEOSEARCH places FROMLONLAT longitude latitude BYBOX length length unit [ASC|DESC] [COUNT count|COUNT count ANY] [WITHDIST]
GEOSEARCHSTORE places places FROMMEMBER element BYBOX length length unit [ASC|DESC] [COUNT count]
GEOSEARCHSTORE distances places FROMLONLAT longitude latitude BYRADIUS length unit [COUNT count] [STOREDIST] [WITHDIST]
GEORADIUS places longitude latitude length unit [ASC|DESC] [COUNT count] [WITHDIST] [STORE places|STOREDIST distances]
GEORADIUS_RO places longitude latitude length unit [ASC|DESC] [COUNT count] [WITHCOORD] [STORE places]
GEORADIUSBYMEMBER places element length unit [ASC|DESC] [COUNT count] [WITHHASH] [STORE places|STOREDIST distances]
GEORADIUSBYMEMBER_RO places element length unit [ASC|DESC] [COUNT count] [WITHDIST]
ZRANGE places 0 -1 WITHSCORES
ZRANGE distances 0 -1 WITHSCORES

SORT sortable [BY by] [LIMIT index index] [GET get] [GET get] [ASC|DESC] [ALPHA]
SORT sortable [BY by] [LIMIT index index] [GET get] [ASC|DESC] STORE list
SORT sortable [LIMIT index index] [GET get] [ASC|DESC] ALPHA STORE list
SORT lexes BY nosort [LIMIT index index] [GET #] [ASC|DESC]
SORT_RO sortable [BY by] [LIMIT index index] [GET get] [GET get] [ASC|DESC] [ALPHA]
"""

STRINGS = [b"a", b"b", b"c", b"d", b"e{1}", b"key:1", b"key:2", b"\x00\xff", b"*"]
KEYS = STRINGS + [b"hash:1", b"set:1", b"zset:1", b"list:1", b"stream:1"]
TEXT = b"text"  # a string that no command changes, so each type meets a wrong one
END = int(time.time()) + 500_000

POOLS = {
    "key": KEYS,
    "string": STRINGS,
    "hash": [b"hash:1", b"hash:2"],
    "set": [b"set:1", b"set:2", b"set:3"],
    "zset": [b"zset:1", b"zset:2", b"zset:3"],
    "zsets": [b"zset:1", b"zset:2", b"zset:3", b"set:1"],
    "lexes": [b"lexes:1", b"lexes:2"],  # all scores are 0, since other ranges BYLEX mean nothing
    "list": [b"list:1", b"list:2", b"list:3"],
    "stream": [b"stream:1", b"stream:2"],
    "sortable": [b"list:1", b"list:2", b"set:1", b"set:2", b"zset:1", b"zset:2"],
    "sketch": [b"sketch:1", b"sketch:2", b"sketch:3"],
    "places": [b"places:1", b"places:2"],
    "distances": [b"distances"],
    # There are so many that two places hardly ever have the same distance, in which case Redis sorts them in any order.
    "longitude": [b"%.4f" % ((number * 0.0613) % 12 + base) for number in range(5000) for base in (168, -180)],
    "latitude": [b"%.4f" % ((number * 0.0457) % 9 + 56) for number in range(5000)],
    "length": [b"0", b"1", b"150", b"400", b"400", b"900", b"2500.5"],
    "unit": [b"km", b"km", b"KM", b"mi", b"m", b"ft"],
    "digest": [b"2d06800538d394c2", b"65cd25028f98f158", b"65CD25028F98F158", b"0123456789abcdef"],  # of "" and "1"
    "visitor": [b"visitor %d" % number for number in range(100_000)],
    "bit": [b"0", b"1", b"1"],
    "offset": [b"0", b"1", b"7", b"8", b"9", b"23", b"100", b"801", b"40000", b"4294967296"],
    "position": [b"0", b"0", b"1", b"2", b"5", b"7", b"8", b"13", b"100", b"-1", b"-1", b"-2", b"-9", b"-100", b"-9223372036854775808"],
    "field": [b"u1", b"i1", b"u4", b"i5", b"u8", b"i8", b"u16", b"i32", b"u63", b"i63", b"i64", b"u64", b"I8", b"i0"],
    "place": [b"0", b"0", b"1", b"7", b"13", b"100", b"#0", b"#1", b"#3", b"#-1", b"#"],
    "integer": [b"0", b"1", b"-1", b"7", b"100", b"-129", b"255", b"65536", b"4611686018427387904", b"9223372036854775807", b"-9223372036854775807"],
    "overflow": [b"WRAP", b"SAT", b"FAIL", b"sat"],
    "value": [b"", b"1", b"value", b"\r\n", b"\x00\x01\xff", b"x" * 100, b"-7", b"3.5", b"y" * 5000],
    # SORT ALPHA compares up to a zero byte, so none begins with one: it would be equal to the empty element.
    "element": [b"1", b"2", b"3", b"10", b"pen", b"Pen", b"pencil", b"\xff\x00", b"", b"z" * 100],
    # What expires does so long after the run, or at once: both servers look at slightly different times.
    "life": [b"0", b"-1", b"100000", b"250000", b"99999999999999999999", b"1.5", b"x", b"+100000", b""],
    "second": [b"1", b"%d" % END, b"0", b"-5", b"z"],
    "millisecond": [b"1", b"%d000" % END, b"0", b"-5", b"z"],
    "number": [b"0", b"1", b"3", b"-1", b"-2", b"100", b"2000", b"-9223372036854775808", b"9223372036854775808", b"007", b"+2", b"z"],
    "index": [b"0", b"0", b"1", b"1", b"2", b"3", b"4", b"-1", b"-1", b"-2", b"-3", b"-100", b"100"],
    "count": [b"1", b"2", b"3", b"10", b"100"],
    "all": [b"1000"],
    "some": [b"0", b"1", b"2", b"3", b"-1", b"-2", b"-5", b"+2"],
    "cursor": [b"0"],
    "fraction": [b"0.1", b"0.2", b"0.25", b"-1.05", b"3", b"1e3", b"100", b"x", b""],
    # But for one, sums of these are exact: they do not depend on the order in which a server adds.
    "score": [b"0", b"1", b"1", b"2", b"2", b"3", b"-1", b"-2.5", b"0.25", b"1.5", b"1e3", b"2.5E-1", b"1e10", b"-0", b"+4", b"inf",
              b"-inf", b"+Infinity", b"0.1", b"123456789012", b"1e30"],
    "limit": [b"-inf", b"+inf", b"inf", b"0", b"1", b"2", b"(1", b"(2", b"(-inf", b"(+inf", b"-1", b"1.5", b"(0.25", b"1e3"],
    "text": [b"-", b"+", b"-", b"+", b"[1", b"(1", b"[2", b"[pen", b"(pen", b"(pencil", b"[", b"(", b"[\xff", b"[q"],
    "new": [b"1-*", b"2-*", b"3-*", b"3-*", b"3-*", b"2-5", b"3-1", b"3-9", b"0-*", b"0-0", b"3"],
    "id": [b"0", b"1", b"2-0", b"2-5", b"3-0", b"3-1", b"3-2", b"3-3", b"3-9", b"3-11"],
    "first": [b"-", b"-", b"0", b"2", b"3-1", b"3-9", b"(2-0", b"(3-2", b"(3", b"+", b"(+", b"(18446744073709551615-18446744073709551615"],
    "last": [b"+", b"+", b"3", b"2", b"3-2", b"3-9", b"(3-9", b"(3", b"-", b"(0-0"],
    "after": [b"0", b"0-0", b"2", b"3-0", b"3-1", b"3-9", b"$"],
    "unread": [b">", b">", b">", b"0", b"2-5"],
    "group": [b"g", b"g", b"g", b"streams"],
    "consumer": [b"ann", b"anna", b"b", b""],
    "idle": [b"0", b"0", b"-1", b"5000000"],  # nothing in between, since the servers look at slightly different times
    "weight": [b"1", b"2", b"0", b"-1", b"0.5", b"inf"],
    "wait": [b"0.01", b"0.01", b"0.001", b".002"],  # never 0, which is for ever
    "by": [b"key:*", b"hash:*->1", b"nosort", b"zset:*"],
    "get": [b"#", b"key:*", b"hash:*->1", b"hash:*->pen", b"a"],
    "pattern": [b"*", b"[a-c]", b"?", b"e{*", b"[^a]", b"\\*", b"[a", b"key:*", b"pen*", b"[0-9]*"],
    "type": [b"string", b"hash", b"set", b"zset", b"list", b"stream", b"banana"],
    "word": [b"NX", b"XX", b"GET", b"EX", b"GT", b"LT", b"MATCH", b"COUNT", b"LIMIT", b"WITHSCORES", b"nx", b"Get", b"banana"],
}
OF_KEYS = {"key", "string", "hash", "set", "zset", "zsets", "lexes", "list", "sortable", "sketch", "stream", "places", "distances"}
# What is wrong in the place of some kinds. A wrong number to pop or time to wait must not be a right one by chance.
WRONG = {"wait": [b"x", b"-1", b"", b"nan"], "all": [b"x", b"-1", b"0", b"1.5"], "cursor": [b"x", b"1.5"],
         "idle": [b"x", b"1.5"], "longitude": [b"x", b"181", b""], "latitude": [b"nan", b"86"], "length": [b"x", b"-1"],
         "digest": [b"x" * 16],  # with another length and GET, Redis 8.8 sends two replies
         "fraction": [b"nan", b"inf", b" 1", b"1e", b"--1"],
         "score": [b"nan", b"x", b"", b" 1", b"1 ", b"1e", b"1e400", b"(1"]}
WRONG_ANYWHERE = [b"", b"x", b"-1", b"0", b"1.5", b"nan", b" 1", b"1 ", b"9223372036854775807", b"9223372036854775808"]
OFTEN = {"GEOADD": 6, "HSET": 3, "SADD": 8, "ZADD": 16, "LPUSH": 4, "RPUSH": 8, "XADD": 8, "XGROUP": 3, "XREADGROUP": 3}  # so that there is something to read and remove
RARE = {"FLUSHDB", "FLUSHALL", "SELECT", "KEYS", "MULTI", "EXEC", "DISCARD", "QUIT"}
# Their arguments stay as they are: after a change they might wait for ever, take a random member, or mix the scores of lexes.
FIXED = {"SPOP", "BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP"}
BLOCKING = FIXED - {"SPOP"}
NOT_IN_SCRIPTS = {"PFCOUNT", "SCAN", "HSCAN", "SSCAN", "ZSCAN", "WATCH"}
# With one more word, these have a form that only one of the servers knows.
NO_EXTRA_WORD = set()


class Command(NamedTuple):
    args: list
    keys: frozenset = frozenset()  # the positions of keys in args
    within: tuple = ()             # the commands of a script

    @property
    def name(self):
        return self.args[0].decode().upper()

    def touched(self):
        return [self.args[at] for at in self.keys]


def parse(table):
    """The lines of each command, as lists of (is it optional, what it may be)."""
    lines = {}
    for line in filter(None, table.splitlines()):
        name, *rest = re.findall(r"\[.*?\]|\S+", line)
        parts = [(part[0] == "[", [words.split() for words in part.strip("[]").split("|")]) for part in rest]
        lines.setdefault(name, []).append(parts)
    return lines


LINES = parse(TABLE)


def has_key(lines):
    return any(word.rstrip("*") in OF_KEYS for line in lines for _, choices in line for words in choices for word in words)


class Writer:
    """Writes random commands, with the lines of LINES that it gets."""

    def __init__(self, dice, lines):
        self.dice = dice
        self.lines = lines
        self.all = list(lines)
        self.often = [name for name in lines if name not in RARE for _ in range(OFTEN.get(name, 1))] or self.all
        self.scripted = [name for name in self.often if name not in NOT_IN_SCRIPTS | RARE and has_key(lines[name])]

    def commands(self):
        """Commands without end: alone, in transactions and in scripts."""
        while True:
            kind = self.dice.random()
            if kind < 0.04:
                yield Command([b"MULTI"])
                for _ in range(self.dice.randint(1, 6)):
                    yield self.script() if self.dice.random() < 0.1 else self.plain()
                yield Command([b"EXEC"])
            elif kind < 0.16:
                yield self.script()
            else:
                yield self.plain()

    def plain(self, names=None):
        name = self.dice.choice(names or (self.all if self.dice.random() < 0.1 else self.often))
        words = [(name.encode(), False)]
        options = []
        for is_optional, choices in self.dice.choice(self.lines[name]):
            if is_optional:
                # Twice is seldom right.
                for _ in range(self.dice.choices([0, 1, 2], [65, 33, 2])[0]):
                    options.append(self.dice.choice(choices))
                continue
            words += self.shuffled(options)
            options = []
            words += self.words(self.dice.choice(choices))
        words += self.shuffled(options)
        if name not in FIXED:
            self.spoil(words, name not in NO_EXTRA_WORD)
        return Command([word for word, _ in words], frozenset(at for at, (_, is_key) in enumerate(words) if is_key))

    def shuffled(self, options):
        self.dice.shuffle(options)
        return [word for option in options for word in self.words(option)]

    def words(self, parts):
        """Pairs: the word, and whether it is a key."""
        words = []
        for part in parts:
            kind = part.rstrip("*")
            if kind not in POOLS:
                words.append((part.lower().encode() if self.dice.random() < 0.03 else part.encode(), False))
            elif part == "weight*":
                words += [self.word(kind) for _ in range(self.many + self.dice.choices([0, 1, -1], [94, 3, 3])[0])]
            elif part == "visitor*":
                words += [self.word(kind) for _ in range(self.dice.choice([5, 40, 40, 900]))]
            elif part.endswith("*"):
                self.many = self.dice.choice([1, 2, 2, 3])
                said = self.many + self.dice.choices([0, 1, -1], [96, 2, 2])[0]
                words += [(b"%d" % said, False)] + [self.word(kind) for _ in range(self.many)]
            else:
                words.append(self.word(kind))
        return words

    def word(self, kind):
        is_wrong = self.dice.random() < 0.04
        if kind in OF_KEYS:
            # After a flush, any command may make TEXT a sorted set with mixed scores. None is given hash:2 by mistake.
            foreign = [b"hash:2", b"nothing"] if kind == "lexes" else [TEXT, b"set:1"] if kind == "sketch" else KEYS + [TEXT]
            # Nor list:3. What Redis makes of a score beyond 64 bits as a place is undefined in C.
            foreign = [b"list:3"] if kind in ("places", "distances") else foreign
            return self.dice.choice(foreign if is_wrong else POOLS[kind]), True
        return self.dice.choice(WRONG.get(kind, WRONG_ANYWHERE) if is_wrong else POOLS[kind]), False

    def spoil(self, words, may_add):
        """Leaves out a word, or adds one, now and then."""
        chance = self.dice.random()
        if chance < 0.02 and len(words) > 1:
            words.pop(self.dice.randrange(1, len(words)))
        elif chance < 0.04 and may_add:
            words.insert(self.dice.randint(1, len(words)), (self.dice.choice(POOLS["word"] + POOLS["count"]), False))

    def script(self):
        """Some commands within EVAL, with KEYS and ARGV."""
        if not self.scripted:
            return self.plain()
        within = tuple(self.plain(self.scripted) for _ in range(self.dice.choice([1, 1, 1, 2, 3])))
        keys, values, calls = [], [], []
        for command in within:
            names = []
            for at, word in enumerate(command.args[1:], 1):
                where, table = (keys, "KEYS") if at in command.keys else (values, "ARGV")
                where.append(word)
                names.append(f"{table}[{len(where)}]")
            calls.append(f"redis.{'call' if len(within) == 1 else 'pcall'}({', '.join([repr(command.name), *names])})")
        text = f"return {calls[0]}" if len(calls) == 1 else f"return {{{', '.join(calls)}}}"
        name = b"EVAL_RO" if self.dice.random() < 0.03 else b"EVAL"
        return Command([name, text.encode(), b"%d" % len(keys), *keys, *values], frozenset(range(3, 3 + len(keys))), within)
