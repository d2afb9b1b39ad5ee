"""Sends the same commands to both servers, and looks for the fewest that show a difference."""

import re
import sys
import time
from collections import Counter

from .answers import SCANS, Error, NoList, alike, is_rounded, is_told
from .commands import LINES, NO_EXTRA_WORD, NOT_IN_SCRIPTS, TEXT, Writer
from .servers import Client, packed

ADDS = {"SADD", "SMOVE", "ZADD", "SETBIT", "BITFIELD", "PFADD", "XGROUP", "XSETID", "XREADGROUP", "XACK", "XCLAIM", "XAUTOCLAIM", "GEOADD"}
ROUND = 1000  # commands, until both begin again without keys


class Late(Exception):
    """The machine has too much to do: nobody knows whether the command was applied."""


class Pair:
    """A client of each server."""

    def __init__(self, ports):
        self.ports = ports
        self.connect()

    def connect(self):
        self.clients = [Client(port) for port in self.ports]
        self.queued = []  # the commands since MULTI
        self.forget()

    def forget(self):
        self.is_over = False  # the transaction, so that nothing is watched from the next command on
        self.watched = set()
        self.has_added = False  # members to a watched key

    def empty(self, protocol):
        """Makes both the same again."""
        for client in self.clients:
            for args in ([b"DISCARD"], [b"UNWATCH"], [b"HELLO", protocol], [b"SELECT", b"0"], [b"FLUSHALL"], [b"SET", TEXT, b"text"]):
                answer = client.ask(args)
                while isinstance(answer, Error) and args[0] != b"DISCARD":
                    time.sleep(0.1)
                    answer = client.ask(args)
        self.queued = []
        self.forget()

    def is_told(self, command, answer):
        """Whether docs/redis.md names the difference. Members that were there already call EXEC off."""
        is_off = answer is None or isinstance(answer, NoList)
        return is_told(answer) or command.name == "EXEC" and self.has_added and is_off

    def ask(self, command):
        """The command (with those that it has run, if it is EXEC) and both answers."""
        for client in self.clients:
            client.socket.sendall(packed(command.args))
        answers = [self.whole(client, command, client.hear()) for client in self.clients]
        if isinstance(answers[1], Error) and "(outcome=" in answers[1] and "in time" in answers[1]:
            raise Late
        if self.is_over:
            self.forget()
        self.is_over = command.name in ("EXEC", "DISCARD", "UNWATCH")
        if command.name == "WATCH":
            self.watched.update(command.touched())
        elif answers[0] != b"QUEUED" and not self.is_over:
            run = [it for it in command.within or [command] if it.name in ADDS]
            self.has_added |= any(self.watched & set(it.touched()) for it in run)
        if command.name in ("EXEC", "DISCARD"):
            command, self.queued = command._replace(within=tuple(self.queued)), []
        elif answers[0] == b"QUEUED":
            self.queued.append(command)
        return command, *answers

    @staticmethod
    def whole(client, command, answer):
        while isinstance(answer, Error) and answer.startswith("TRYAGAIN this node was frozen"):
            time.sleep(0.01)
            answer = client.ask(command.args)
        if command.name in SCANS and isinstance(answer, list) and len(answer) == 2:
            args = list(command.args)
            while answer[0] != b"0":
                args[SCANS[command.name]] = answer[0]
                cursor, more = client.ask(args)
                answer = [cursor, answer[1] + more]
        return answer


def choose(ports, only):
    """The commands to send, with their lines: those that both servers have, and that begin with one of only."""
    lines = {name: line for name, line in LINES.items() if name.startswith(only)}
    if not lines:
        sys.exit(f"no command begins with {' or '.join(only)}")
    # Earlier releases count lag, create consumers and check XSETID in other ways.
    version = re.search(rb"redis_version:([\d.]+)", Client(ports[0]).ask([b"INFO", b"server"]))[1]
    if tuple(map(int, version.split(b"."))) < (7, 2, 11):
        for name in {"XINFO", "XSETID"} & set(lines):
            print(f"left out, since redis-server is older than 7.2.11: {name}")
            del lines[name]
    # In a few corner cases of these commands, Redis 8 differs from Redis 7, which Gramme follows.
    if tuple(map(int, version.split(b"."))) >= (8, 0):
        for name in sorted({"BITCOUNT", "BITPOS", "LSET", "SORT", "SORT_RO"} & set(lines)):
            print(f"left out, since only Redis 7 is the model for it: {name}")
            del lines[name]
    if tuple(map(int, version.split(b"."))) < (8, 4):
        is_new = lambda line: any(words[0] in ("IFEQ", "IFDEQ", "+") for _, choices in line for words in choices)
        for name in sorted({"SET", "XREAD"} & set(lines)):
            print(f"left out, since redis-server is older than 8.4: {name} with {'IFEQ' if name == 'SET' else '+'}")
            lines[name] = [line for line in lines[name] if not is_new(line)]
    for server, port in zip(("redis-server", "Gramme"), ports):
        missing = []
        for name, entry in zip(list(lines), Client(port).ask([b"COMMAND", b"INFO", *map(str.encode, lines)])):
            if not isinstance(entry, list) or not entry:
                missing.append(name)
                del lines[name]
                continue
            # Since 7.2 Redis lets scripts call commands that may wait. There they do not.
            if any(flag == b"noscript" for flag in entry[2]):
                NOT_IN_SCRIPTS.add(name)
            # Redis 7.2 has given options to commands that took none before.
            fitting = [line for line in lines[name] if not 0 < entry[1] < 1 + sum(not is_optional for is_optional, _ in line)]
            missing += [f"{name} with {line[-1][1][0][0]}" for line in lines[name] if line not in fitting]
            if fitting != lines[name]:
                NO_EXTRA_WORD.add(name)
            lines[name] = fitting
        if missing:
            print(f"left out, since {server} does not have them: {', '.join(missing)}")
    return lines


def short(text):
    return re.sub(r"(.)\1{20,}", r"\1...", text)


def shown(command):
    def word(arg):
        text = arg.decode("latin1")
        if text and all("!" <= it <= "~" and it not in "\"'\\" for it in text):
            return text
        escaped = "".join(it if " " <= it <= "~" and it not in '"\\' else f"\\x{ord(it):02x}" for it in text)
        return f'"{escaped}"'
    return " ".join(short(word(arg)) for arg in command.args)


def related(commands):
    """Those that share a key with the last."""
    keys = set(commands[-1].touched())
    return [it for it in commands[:-1] if keys & set(it.touched())] + commands[-1:]


def fewest(pair, commands, protocol):
    """Leaves out commands as long as the answers still differ somewhere. None if they do not differ again."""
    end = time.monotonic() + 20

    def differing(commands):
        """The commands up to the first difference."""
        pair.empty(protocol)
        for at, command in enumerate(commands):
            asked, one, other = pair.ask(command)
            if not alike(asked, one, other):
                return None if pair.is_told(asked, other) else commands[:at + 1]
            if command.name == "QUIT" or is_rounded(asked, one, other):
                return None
        return None

    # Often the last few are enough, or those with a key of the last one.
    found = differing(related(commands))
    count = 1
    while not found and count < 2 * len(commands):
        found, count = differing(commands[-count:]), count * 4
    if found:
        found = differing([it for command in found for it in command.within or [command]]) or found  # without scripts
    size = len(found or []) // 2
    while found and size and time.monotonic() < end:
        at = 0
        while at < len(found) and time.monotonic() < end:
            if fewer := differing(found[:at] + found[at + size:]):
                found = fewer
            else:
                at += size
        size //= 2
    return found


def kind(answer):
    return " ".join(answer.split()[:3]) if isinstance(answer, Error) else type(answer).__name__


class Report:
    """Counts the differences, and prints the first of each kind."""

    def __init__(self, shows):
        self.shows = shows
        self.commands = Counter()
        self.kinds = Counter()

    def add(self, pair, commands, protocol, one, other):
        try:
            found = fewest(pair, commands, protocol) if self.commands.total() < 200 else None
            if found:
                pair.empty(protocol)
                for command in found:
                    _, one, other = pair.ask(command)
        except Late:
            found = None
        name = found[-1].name if found else commands[-1].name
        self.commands[name] += 1
        self.kinds[name, kind(one), kind(other)] += 1
        if self.kinds[name, kind(one), kind(other)] > self.shows:
            return
        print(f"\nwith RESP {protocol.decode()}{'' if found else ', but not when asked again; the last commands with its keys were'}")
        for command in (found or related(commands))[-20:]:
            print(f"   {shown(command)}")
        for server, answer in (("redis ", one), ("gramme", other)):
            print(f"      {server} {short(repr(answer)):.300}", flush=True)


def compare(ports, lines, count, dice, shows):
    """Whether all answers are alike."""
    pair = Pair(ports)
    report, texts, told, late, since, protocol = Report(shows), Counter(), Counter(), 0, None, b"2"
    for at, command in zip(range(count), Writer(dice, lines).commands()):
        if since is None or len(since) >= ROUND:
            protocol = dice.choice([b"2", b"3"])
            pair.empty(protocol)
            since = []
        if command.name == "QUIT" and len(command.args) < 2:
            continue
        since.append(command)
        try:
            asked, one, other = pair.ask(command)
        except Late:
            late, since = late + 1, None
            continue
        name = command.name
        if isinstance(one, Error) and isinstance(other, Error) and one != other and not command.within:
            texts[f"{name}: {one}  |  {other}"] += 1
        if not alike(asked, one, other):
            if pair.is_told(asked, other):
                told[name] += 1
            else:
                report.add(pair, since, protocol, one, other)
            since = None
        elif name == "QUIT":
            pair.connect()
            since = None
        elif is_rounded(asked, one, other):
            since = None
        if sys.stderr.isatty() and at % 1000 == 0:
            print(f"\r{at} of {count} commands", end="", file=sys.stderr)
    print(f"{count} commands: {report.commands.total()} answers differ {dict(report.commands)}, "
          f"{sum(told.values())} as the manual says {dict(told)}, {late} came too late")
    for text, times in texts.most_common(20):
        print(f"  {times} times an error has other words: {text}")
    return not report.commands
