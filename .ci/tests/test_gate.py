"""Tests which areas the gate checks, and its budget."""

import contextlib
import io
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import areas
import budget


class InRepository(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.passes = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        subprocess.run(["git", "init", "-q"], cwd=self.root, check=True)

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)


class Areas(InRepository):
    def check(self, command="true", runs_all=False, needs="bash"):
        is_good, output = areas.check(areas.Area("a", command, ["area/*"], needs), self.root, self.passes, runs_all)
        return is_good, output.split(" a")[0]

    def test_a_check_is_left_out_until_a_file_of_its_area_changes(self):
        self.write("area/deep/file", "1")
        self.assertEqual(self.check(), (True, "---"))
        self.write("elsewhere", "1")
        self.assertEqual(self.check(), (True, "left out"))
        self.assertEqual(self.check(runs_all=True), (True, "---"))
        self.write("area/deep/file", "2")
        self.assertEqual(self.check(), (True, "---"))

    def test_a_check_that_has_failed_or_was_skipped_stays_due(self):
        self.write("area/file", "1")
        for _ in range(2):
            self.assertEqual(self.check("false | cat"), (False, "---"))
            self.assertEqual(self.check(needs="no-such-program"), (True, "skipped"))
            self.assertEqual(self.check("echo 'npm is missing, so nothing was tried'"), (True, "---"))

    def test_a_failure_under_all_undoes_an_earlier_pass(self):
        self.write("area/file", "1")
        self.assertEqual(self.check("test ! -e broken"), (True, "---"))
        self.write("broken", "")
        self.assertEqual(self.check("test ! -e broken", runs_all=True), (False, "---"))
        self.assertEqual(self.check("test ! -e broken"), (False, "---"))

    def test_a_pattern_that_matches_nothing_is_an_error(self):
        with self.assertRaisesRegex(SystemExit, "matches no file"):
            self.check()


class Budget(InRepository):
    def commit(self, rust_lines, message):
        self.write(budget.BUDGET, f"rust_lines = {rust_lines}\nscript_lines = 0\ndoc_words = 0\n")
        budget.git(self.root, "add", "-A")
        budget.git(self.root, "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-qm", message)

    def test_one_line_too_many_fails(self):
        self.write("src/a.rs", "\n\n")
        self.commit(2, "Begin")
        self.assertEqual(budget.faults(self.root), [])
        self.write("src/b.rs", "\n")
        self.assertIn("rust_lines is 1 over its budget", budget.faults(self.root)[0])

    def test_a_raise_needs_its_own_commit_with_a_body_and_a_cut_does_not(self):
        self.commit(5, "Begin")
        self.commit(6, "Raise\n\nThe reason.")
        self.write("a.rs", "\n")
        self.commit(4, "Cut")
        self.assertEqual(budget.faults(self.root), [])
        self.commit(7, "Raise without a reason")
        self.write("b.rs", "\n")
        self.commit(8, "Raise beside a change\n\nThe reason.")
        self.assertEqual(len(budget.faults(self.root)), 2)
