"""Tests the shell functions with which the gate runs steps in the background."""

import subprocess
import tempfile
import unittest
from pathlib import Path

GATE = (Path(__file__).resolve().parent.parent / "run").read_text()
FUNCTIONS = GATE[GATE.index("start() {") : GATE.index("command -v cargo")]


def finish(step):
    setup = "mkdir target; said=target/said passed=0; declare -A background=()"
    script = f"{setup}\n{FUNCTIONS}\nwork() {{ {step}; }}\nstart work\nfinish work\necho $passed"
    with tempfile.TemporaryDirectory() as directory:
        ran = subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=directory, check=False, capture_output=True, text=True)
    return ran.returncode, ran.stdout.splitlines()[-1]


class Background(unittest.TestCase):
    def test_a_step_that_leaves_out_all_its_checks_passes(self):
        self.assertEqual(finish("echo left out"), (0, "0"))

    def test_each_check_counts(self):
        self.assertEqual(finish("run true; run true"), (0, "2"))

    def test_a_failed_check_ends_the_gate(self):
        self.assertEqual(finish("run false")[0], 1)
