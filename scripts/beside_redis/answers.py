"""Whether two servers' answers mean the same."""

import re
from decimal import Decimal

# Redis answers their elements in any order, and Gramme in the order of bytes.
ANY_ORDER = {"KEYS", "HKEYS", "HVALS", "HGETALL", "SMEMBERS", "SINTER", "SUNION", "SDIFF", "SPOP"}
RANDOM = {"HRANDFIELD", "SRANDMEMBER", "ZRANDMEMBER"}
SCANS = {"SCAN": 1, "HSCAN": 2, "SSCAN": 2, "ZSCAN": 2}  # and where the cursor is
TIMES = {"TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "HTTL", "HPTTL", "HEXPIRETIME", "HPEXPIRETIME"}
UNSTEADY = {b"radix-tree-keys", b"radix-tree-nodes", b"idle", b"inactive"}
# The fields of XINFO for idempotent producers and XNACK, which Gramme lacks.
LACKING = {b"idmp-duration", b"idmp-maxsize", b"pids-tracked", b"iids-tracked", b"iids-added", b"iids-duplicates", b"nacked-count"}
MOST = 100  # elements that a hash or set can have here


class Error(str):
    pass


class Status(bytes):
    """What `+` begins: not the same as a value, for many clients."""


class Map(list):
    pass


class NoList:
    """`*-1`. Clients that know their types expect it where a list would be, and `$-1` where a value would be."""

    def __eq__(self, other):
        return isinstance(other, NoList)

    def __repr__(self):
        return "(no list)"


def alike(command, one, other):
    if isinstance(one, Error) and isinstance(other, Error):
        return one.split()[:1] == other.split()[:1]
    if isinstance(one, list) and isinstance(other, list) and type(one) is type(other):
        return alike_lists(command, one, other)
    name = command.name
    if command.within:
        return alike(command.within[0], one, other) if len(command.within) == 1 else same(one, other)
    if name in TIMES and type(one) is int and type(other) is int and min(one, other) > 1000:
        return abs(one - other) < 60_000  # the same end, asked for at slightly different times
    if name == "DBSIZE" and type(one) is int and type(other) is int:
        return 0 <= one - other <= 2  # Redis counts keys whose time is over until it has removed them
    if name == "OBJECT" or name in RANDOM or name == "RANDOMKEY":
        return type(one) is type(other)  # how a value came to be tells its encoding in Redis
    return same(one, other)


def alike_lists(command, one, other):
    name, args = command.name, command.args
    if len(command.within) == 1 and name != "EXEC":
        return alike(command.within[0], one, other)
    if command.within:
        return len(one) == len(other) == len(command.within) and all(map(alike, command.within, one, other))
    if name in TIMES:
        return len(one) == len(other) and all(alike(command, *pair) for pair in zip(one, other))
    if name == "XPENDING" and len(args) > 3:
        return same(*([row[:2] + row[3:] for row in rows] for rows in (one, other)))
    if name == "XINFO":
        return alike_info(one, other)
    if name.startswith("GEO"):
        return alike_places(command, one, other)
    if name in SCANS:
        if not len(one) == len(other) == 2 or {one[0], other[0]} != {b"0"}:
            return len(one) == len(other) == 2  # the rest is not known
        return same(elements(command, one[1]), elements(command, other[1]))
    if name in RANDOM and not (len(args) > 2 and args[2].isdigit() and int(args[2]) >= MOST):
        return len(one) == len(other)
    if name in ANY_ORDER or name in RANDOM:
        return same(elements(command, one), elements(command, other))
    if name in ("SORT", "SORT_RO"):
        words = [arg.upper() for arg in args]
        by = [pattern for word, pattern in zip(words[2:], words[3:]) if word == b"BY"]
        # Elements with the same text to sort BY come in any order, and so do those of a set that is not sorted: BY has no * then.
        is_sorted = all(b"*" in pattern for pattern in by) or args[1].startswith(b"lexes")
        if not is_sorted or by and b"ALPHA" in words:
            if b"LIMIT" in words:
                return len(one) == len(other)
            together = max(words.count(b"GET"), 1)
            one, other = (sorted((it[at:at + together] for at in range(0, len(it), together)), key=repr) for it in (one, other))
    return same(one, other)


def alike_places(command, one, other):
    """Compares coordinates as doubles, of which Redis 7 sends more digits. Unsorted places come in any order."""
    def exact(part):
        if isinstance(part, list):
            return [exact(inner) for inner in part]
        return float(part) if isinstance(part, bytes) and re.fullmatch(rb"-?\d+\.\d{5,}", part) else part
    words = {arg.upper() for arg in command.args}
    if b"ANY" in words:
        return len(one) == len(other)
    one, other = exact(one), exact(other)
    if command.name.startswith(("GEOSEARCH", "GEORADIUS")) and not words & {b"ASC", b"DESC", b"COUNT"}:
        one, other = sorted(one, key=repr), sorted(other, key=repr)
    return same(one, other)


def alike_info(one, other):
    """Compares replies of XINFO without their times, what UNSTEADY names, and the fields that Redis 7.0 lacks."""
    if not isinstance(one, list) or not isinstance(other, list):
        return same(one, other) or type(one) is type(other) is int and min(one, other) > 10**12
    if type(one) is not type(other):
        return False
    if isinstance(one, Map) or one[:1] in ([b"length"], [b"name"]):
        one, other = (dict(it if isinstance(it, Map) else zip(it[::2], it[1::2])) for it in (one, other))
        is_skipped = lambda name: name in UNSTEADY or name == b"lag" and (one[name] or 0) < 0
        return all(name in other and (is_skipped(name) or alike_info(one[name], other[name])) for name in one.keys() - LACKING)
    return len(one) == len(other) and all(map(alike_info, one, other))


def elements(command, answer):
    """In order, those that belong together in pairs."""
    is_flat = not any(isinstance(it, list) for it in answer)
    has_pairs = command.name in ("HGETALL", "HSCAN", "ZSCAN") or command.name in RANDOM and len(command.args) > 3
    if is_flat and has_pairs:
        answer = [list(pair) for pair in zip(answer[::2], answer[1::2])]
    answer = sorted(answer, key=repr)
    if command.name in SCANS:  # may answer one twice
        return [it for at, it in enumerate(answer) if at == 0 or it != answer[at - 1]]
    return answer


def same(one, other):
    if isinstance(one, Error) and isinstance(other, Error):
        return one.split()[:1] == other.split()[:1]
    if type(one) is not type(other):
        return False
    if isinstance(one, list):
        return len(one) == len(other) and all(map(same, one, other))
    if type(one) is int and {one, other} == {-2**63, 2**63 - 1}:
        return True  # 2^63 in a script, whose numbers are not exact there
    if isinstance(one, bytes) and {one, other} == {b"0", b"-0"}:
        return True  # scores: since 7.2 Redis keeps 0 for both in a small sorted set
    if isinstance(one, bytes) and one.startswith(b"HYLL"):
        return one[:8] + one[16:] == other[:8] + other[16:]  # without the count that Redis's PFCOUNT stores
    return one == other or isinstance(one, bytes) and nearly(one, other)


def nearly(one, other):
    """Whether two numbers differ only in the last of 17 digits, as scores do, or where Redis rounds to 19 digits."""
    digits = max(len(it.lower().split(b"e")[0].replace(b".", b"").strip(b"+-0")) for it in (one, other))
    if digits < 16 and b"e" not in one + other:
        return False
    try:
        # Redis 7.0 gives a large whole score an exponent, where later ones print all its digits.
        if digits <= 17 or (b"e" in one) != (b"e" in other):
            return float(one) == float(other)
        one, other = Decimal(one.decode()), Decimal(other.decode())
        return abs(one - other) <= Decimal("5e-18") * abs(one)
    except (ValueError, ArithmeticError):
        return False


def is_told(gramme):
    """Whether docs/redis.md names the difference."""
    known = ["a key has 1 to 1024 bytes", "the key has", "not supported", "the value has", "invalid expire time"]
    return any(word in repr(gramme) for word in known)


def is_rounded(command, one, other):
    """Whether a key may now have digits that differ, as nearly() allows: later answers would have other lengths."""
    return one != other and "INCRBYFLOAT" in repr(command)
