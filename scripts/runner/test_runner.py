"""Run these with: python3 -m unittest discover -s scripts/runner -t scripts"""

import os
import subprocess
import tempfile
import unittest
from collections.abc import Sequence
from pathlib import Path

from runner import campaign, cli, release, shares
from runner.lanes import BINARY, Runner
from runner.machine import Ended, Machine
from runner.parts import ROOT, Lane, Part
from runner.results import FILE, Record, Result, Verdict, current_commit


class FakeMachine(Machine):
    """Takes commands of the form NAME SECONDS [EXIT_CODE], and only moves its clock. The command `interrupt` acts like Ctrl-C."""

    def __init__(self) -> None:
        super().__init__({"PATH": ""})
        self.time = 0.0
        self.ran: list[str] = []

    def now(self) -> float:
        return self.time

    def commit(self) -> str:
        return "abc"

    def run(self, line: str, log: Path, until: float, niceness: int) -> Ended:
        self.ran.append(line)
        if line == "interrupt":
            self.interrupted.set()
            return Ended(None)
        _, seconds, *exit_code = line.split()
        is_in_time = self.time + float(seconds) <= until
        self.time = min(self.time + float(seconds), until)
        return Ended(int(*exit_code) if is_in_time else None)


def fixed(line: str, after: Sequence[str] = (), needs: Sequence[str] = (), lane: Lane = Lane.COMPUTE) -> Part:
    return Part(line.split()[0], lane, [line], minutes=1, after=after, needs=needs)


def search(name: str, weight: float) -> Part:
    return Part(name, Lane.COMPUTE, [name + " {seconds}"], weight=weight)


class WithDirectory(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def record(self, parts: Sequence[Part], arguments: str = "", commit: str = "abc") -> Record:
        given = cli.parser_for("", 10).parse_args(arguments.split())
        return cli.resume(given, parts, self.home, commit) if given.resume else cli.begin(given, parts, self.home, commit, 10)

    def play(self, parts: Sequence[Part], arguments: str = "") -> tuple[list[str], Record]:
        """Returns the commands that have run, and the results on disk."""
        record, machine = self.record(parts, arguments), FakeMachine()
        Runner(parts, record, machine, lambda _: None).run()
        return machine.ran, Record.load(record.directory)


class TimeSharing(WithDirectory):
    def test_searches_share_what_the_fixed_parts_leave(self) -> None:
        ran, record = self.play([search("a", 3), fixed("build 185"), search("b", 1)])
        self.assertEqual(ran, ["build 185", "a 300", "b 100"])
        self.assertEqual((record.exit_code(), record.seconds_used), (0, 600 - shares.MARGIN_SECONDS))

    def test_a_late_search_shortens_the_later_ones(self) -> None:
        late = Part("late", Lane.COMPUTE, ["late 385"], weight=1)
        self.assertEqual(self.play([late, search("a", 1), search("b", 1)])[0][1:], ["a 100", "b 100"])

    def test_the_commands_of_a_search_share_its_time(self) -> None:
        self.assertEqual(self.play([Part("a", Lane.COMPUTE, ["a {seconds}"] * 3, weight=1)])[0], ["a 195"] * 3)

    def test_a_search_beside_real_nodes_gets_longer(self) -> None:
        left = 300 + shares.MARGIN_SECONDS
        self.assertEqual([shares.search_seconds([1, 1], left, cluster) for cluster in (0, 100, 200, 999)], [150, 175, 200, 150])
        self.assertEqual(shares.search_seconds([1], left, 100), 300)

    def test_timing_sensitive_parts_come_before_all_others(self) -> None:
        ran, _ = self.play([fixed("a 1"), fixed("b 1", lane=Lane.CLUSTER), fixed("c 1", lane=Lane.ALONE)])
        self.assertEqual((ran[0], len(ran)), ("c 1", 3))

    def test_the_deadline_stops_a_fixed_part(self) -> None:
        ran, record = self.play([fixed("slow 700"), fixed("next 1"), search("a", 1)])
        self.assertEqual((ran, record.seconds_used, record.exit_code()), (["slow 700"], 600, 3))
        self.assertEqual({result.verdict for result in record.results.values()}, {Verdict.OUT_OF_TIME})

    def test_a_part_that_hangs_leaves_time_for_the_others(self) -> None:
        _, record = self.play([fixed("hangs 99999"), search("a", 1)], "--minutes 60")
        self.assertEqual((record.verdict("hangs"), record.verdict("a")), (Verdict.OUT_OF_TIME, Verdict.PASSED))


class Results(WithDirectory):
    def test_seeds_and_exemptions_are_read_from_the_output(self) -> None:
        result = Result(Verdict.PASSED, "abc")
        result.add("a", 0, "\r200 runs\nseeds 5 to 9\n     2 excused: late retry\n")
        result.add("b", 0, "   3 excused: late retry\n")
        self.assertEqual((result.verdict, result.seeds, result.exemptions), (Verdict.PASSED, ["seeds 5 to 9"], {"late retry": 5}))

    def test_a_command_that_checks_less_than_it_should_does_not_pass(self) -> None:
        for output, verdict in [
            ("skipped sidekiq: its command is missing", Verdict.SKIPPED),
            ("go is missing, so a program in Go did not run", Verdict.SKIPPED),
            ("test result: ok. 0 passed; 0 failed", Verdict.FAILED),
            ("test result: ok. 0 passed; 0 failed\ntest result: ok. 10 passed; 0 failed", Verdict.PASSED),
        ]:
            result = Result(Verdict.PASSED, "abc")
            result.add("a", 0, output)
            self.assertEqual(result.verdict, verdict, output)

    def test_a_stopped_search_keeps_the_failure_that_it_has_found(self) -> None:
        result = Result(Verdict.PASSED, "abc")
        result.add("a", None, "\r200 runs, 0 failed \rredis-kill, seed 7: no loss: key 3\n")
        self.assertEqual((result.verdict, result.tail), (Verdict.FAILED, ["redis-kill, seed 7: no loss: key 3"]))

    def test_a_long_output_does_not_hide_what_has_failed(self) -> None:
        result = Result(Verdict.PASSED, "abc")
        result.add("a", 1, "MendedAlone NOT FOUND\na.json, order 3: no loss\n" + "Other found\n" * 20)
        self.assertEqual(result.tail[:3], ["MendedAlone NOT FOUND", "a.json, order 3: no loss", "Other found"])

    def test_later_commands_do_not_hide_a_failure(self) -> None:
        _, record = self.play([Part("a", Lane.COMPUTE, ["a 1 2", "a 1", "a 9999"])])
        self.assertEqual((record.results["a"].reason, record.exit_code()), ("exit code 2: a 1 2", 1))

    def test_a_missing_program_skips_a_part(self) -> None:
        ran, record = self.play([fixed("a 1", needs=["valgrind"])])
        self.assertEqual((ran, record.results["a"].reason, record.exit_code()), ([], "it needs valgrind", 3))

    def test_a_failed_build_skips_only_its_parts(self) -> None:
        ran, record = self.play([fixed("build 1 101"), fixed("a 1", after=["build"]), fixed("b 1")])
        self.assertEqual((ran, record.verdict("a")), (["build 1 101", "b 1"], Verdict.SKIPPED))

    def test_a_named_part_brings_its_build(self) -> None:
        self.assertEqual(self.play([fixed("build 1"), fixed("a 1", after=["build"]), fixed("b 1")], "a")[0], ["build 1", "a 1"])


class Resume(WithDirectory):
    def test_it_runs_the_unfinished_parts_and_their_builds_in_the_time_left(self) -> None:
        done = [fixed("build 0"), fixed("good 85"), fixed("bad 100 1")]
        _, before = self.play([*done, Part("cut", Lane.COMPUTE, ["interrupt"]), search("a", 1)])
        self.assertEqual(before.unfinished(), ["cut", "a"])
        ran, after = self.play([*done, fixed("cut 100", after=["build"]), search("a", 1)], "--resume")
        self.assertEqual(ran, ["build 0", "cut 100", "a 300"])
        self.assertEqual((after.first, after.unfinished(), after.exit_code()), (before.first, [], 1))

    def test_it_keeps_the_binary(self) -> None:
        parts = [fixed(f"{BINARY} 1"), fixed("a 1", after=[BINARY], needs=["weed"])]
        _, record = self.play(parts)
        self.assertEqual(self.play(parts, "--resume")[0], [f"{BINARY} 1"])
        (record.directory / "gramme").touch()
        self.assertEqual(self.play(parts, "--resume")[0], [])

    def test_it_needs_more_time_after_the_deadline(self) -> None:
        parts = [fixed("slow 700")]
        self.play(parts)
        self.assertRaisesRegex(cli.Refused, "add --minutes", self.record, parts, "--resume")
        self.assertEqual(self.play(parts, "--resume --minutes 12")[1].exit_code(), 0)

    def test_it_refuses_what_it_cannot_continue(self) -> None:
        parts = [fixed("a 1")]
        self.assertRaisesRegex(cli.Refused, "no results", self.record, parts, "--resume")
        record = self.record(parts)
        self.assertRaisesRegex(cli.Refused, "for commit abc, but the checkout is at def", self.record, parts, "--resume", "def")
        self.assertRaisesRegex(cli.Refused, "keeps the parts", self.record, parts, "--resume a")
        self.assertRaisesRegex(cli.Refused, "already has results", self.record, parts, f"--results {record.directory}")
        (record.directory / FILE).write_text("{}")
        self.assertRaisesRegex(cli.Refused, "damaged", self.record, parts, "--resume")

    def test_an_edit_counts_as_another_commit(self) -> None:
        git = "git init -q && touch a && git add a && git -c user.name=a -c user.email=a@localhost commit -qm a"
        subprocess.run(["bash", "-c", git], cwd=self.home, check=True)
        clean = current_commit(self.home)
        (self.home / "a").write_text("changed")
        self.assertRegex(current_commit(self.home), f"^{clean} with changes ")


class Processes(WithDirectory):
    # Like a daemon, the child leaves its session. It blocks for ever, since nobody opens the other end of the pipe.
    DAEMON = "cd {0}; mkfifo never; setsid cat never & echo $! >pid"

    def assert_daemon_is_gone(self) -> None:
        self.assertRaises(ProcessLookupError, os.kill, int((self.home / "pid").read_text()), 0)

    def test_nothing_outlives_a_command(self) -> None:
        machine = Machine(dict(os.environ))
        ended = machine.run(self.DAEMON.format(self.home) + "; echo said; exit 7", self.home / "log", machine.now() + 60, 0)
        self.assertEqual((ended.exit_code, ended.output), (7, "said\n"))
        self.assert_daemon_is_gone()

    def test_a_stopped_command_cleans_up_and_leaves_nothing(self) -> None:
        machine = Machine(dict(os.environ))
        machine.now = lambda: float((self.home / "ready").exists())
        line = self.DAEMON.format(self.home) + "; trap 'echo cleaned' EXIT; : >ready; wait"
        ended = machine.run(line, self.home / "log", 1, 0)
        self.assertEqual((ended.exit_code, ended.output.strip()), (None, "cleaned"))
        self.assert_daemon_is_gone()


class Tables(unittest.TestCase):
    def test_each_part_comes_after_what_it_depends_on(self) -> None:
        for parts in (campaign.PARTS, release.PARTS):
            lanes: dict[str, Lane] = {}
            for part in parts:
                self.assertNotIn(part.name, lanes)
                self.assertLessEqual({lanes[name] for name in part.after}, {Lane.ALONE, part.lane}, part.name)
                lanes[part.name] = part.lane

    def test_the_commands_are_complete_and_their_scripts_exist(self) -> None:
        for part in campaign.PARTS + release.PARTS:
            for command in part.commands:
                self.assertEqual("{seconds}" in command, bool(part.weight), command)
                for word in command.format(first=1, seconds=1, binary="gramme").split():
                    self.assertTrue(not word.startswith("scripts/") or os.access(ROOT / word, os.X_OK), word)

    def test_the_fixed_parts_of_the_campaign_leave_time_for_searches(self) -> None:
        minutes = {lane: sum(part.minutes for part in campaign.PARTS if part.lane == lane) for lane in Lane}
        self.assertLessEqual(minutes[Lane.ALONE] + max(minutes[Lane.CLUSTER], minutes[Lane.COMPUTE]), 90)
