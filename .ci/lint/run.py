#!/usr/bin/env python3
"""Lints the Python, JavaScript, Go and shell files, tests too, checks the types of those that are not tests, and validates
the OpenAPI description.

The files in exempt.txt are older than these checks, and no tool runs on them. The tools for Python and JavaScript are
installed into $GRAMME_CACHE/lint, or else target/lint; go and shellcheck must be on PATH. The exit code is 1 if a tool has found something.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
TOOLS = Path(os.environ.get("GRAMME_CACHE", ROOT / "target")) / "lint"
SUFFIXES = {
    "python": [".py"],
    "javascript": [".js", ".mjs", ".cjs"],
    "go": [".go"],
    "shell": [".sh"],
    "openapi": ["/openapi.json"],
}
INTERPRETERS = {"python3": "python", "node": "javascript", "bash": "shell", "sh": "shell"}


def language(path: Path) -> str | None:
    """Returns the language of a file, by its suffix or its first line."""
    if path.suffix:
        return next((name for name, suffixes in SUFFIXES.items() if str(path).endswith(tuple(suffixes))), None)
    with path.open(errors="replace") as file:
        interpreter = re.match(r"#!\S*?(?:env )?(\w+)(?: -\S+)?$", file.readline())
    return INTERPRETERS.get(interpreter[1]) if interpreter else None


def sources(files: list[str]) -> list[str]:
    """Returns the files that are not tests."""
    return [file for file in files if not re.search(r"(^|/)tests?/|(^|/)test_|[._]test\.\w+$", file)]


def passes(*command: str | Path) -> bool:
    return subprocess.run(command, cwd=ROOT, check=False).returncode == 0


def passes_on(files: list[str], *command: str | Path, folder: Path = ROOT) -> bool:
    """Runs a tool that also reads exempt files, and ignores what it finds in those."""
    output = subprocess.run(command, cwd=folder, check=False, capture_output=True, text=True)
    lines = (output.stdout + output.stderr).splitlines()
    located = [(line, re.match(r"(?:vet: )?(\S+?\.\w+)[:(]\d+", line)) for line in lines]
    findings = [(line, (folder / place[1]).resolve()) for line, place in located if place]
    wanted = {(ROOT / file).resolve() for file in files}
    # A tool that fails without naming a place has not checked anything.
    faults = [line for line, path in findings if path in wanted] if findings or not output.returncode else lines
    for line in faults:
        print(line)
    return not faults


def check_python(files: list[str]) -> list[bool]:
    tools = TOOLS / "python/bin"
    subprocess.run([sys.executable, "-m", "venv", tools.parent], check=True)
    pip = [str(tools / "pip"), "install", "--quiet", "--disable-pip-version-check", "--no-compile"]
    subprocess.run([*pip, "-r", HERE / "requirements.txt"], check=True)
    mypy = [str(tools / "mypy"), "--strict", "--follow-imports=silent", f"--cache-dir={TOOLS / 'mypy'}"]
    # These modules are exempt, so their functions have no types.
    mypy += ["--untyped-calls-exclude=local", "--untyped-calls-exclude=scripts.beside_redis"]
    # Folder by folder, since scripts in different folders may have the same name.
    typed = []
    for folder in sorted({Path(file).parent for file in sources(files)}):
        in_folder = [file for file in sources(files) if Path(file).parent == folder]
        is_package = folder.is_relative_to("scripts/beside_redis")
        typed.append(passes(*mypy, *(["--explicit-package-bases"] if is_package else []), *in_folder))
    return [passes(tools / "ruff", "check", "--no-cache", *files), *typed]


def check_javascript(files: list[str]) -> list[bool]:
    subprocess.run(["npm", "ci", "--silent", "--no-audit", "--no-fund"], cwd=HERE, check=True)
    tools = HERE / "node_modules/.bin"
    tsc = [str(tools / "tsc"), "--noEmit", "--allowJs", "--checkJs", "--strict", "--skipLibCheck", "--pretty", "false"]
    tsc += ["--target", "esnext", "--module", "esnext", "--moduleResolution", "bundler"]
    tsc += ["--typeRoots", str(HERE / "node_modules/@types"), "--types", "node"]
    results = [passes(tools / "eslint", "--config", HERE / "eslint.config.mjs", *files)]
    if sources(files):
        results.append(passes_on(sources(files), *tsc, *sources(files)))
    return results


def check_go(files: list[str]) -> list[bool]:
    """go vet checks the types too. It takes whole packages."""
    unformatted = subprocess.run(["gofmt", "-d", *files], cwd=ROOT, check=False, capture_output=True, text=True)
    print(unformatted.stdout + unformatted.stderr, end="")
    packages = sorted({(ROOT / file).parent for file in files})
    vetted = [passes_on(files, "go", "vet", ".", folder=package) for package in packages]
    return [not (unformatted.stdout or unformatted.returncode), *vetted]


def check_shell(files: list[str]) -> list[bool]:
    return [passes("shellcheck", "--external-sources", *files)]


def check_openapi(files: list[str]) -> list[bool]:
    return [passes(TOOLS / "python/bin/openapi-spec-validator", *files)]


def main() -> int:
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(listing, cwd=ROOT, check=True, capture_output=True, text=True).stdout.split("\0")
    exempt = set((HERE / "exempt.txt").read_text().splitlines())
    languages = {name: language(ROOT / name) for name in names if name not in exempt and (ROOT / name).is_file()}
    checks = [
        ("python", "python3", check_python),
        ("openapi", "python3", check_openapi),
        ("javascript", "npm", check_javascript),
        ("go", "go", check_go),
        ("shell", "shellcheck", check_shell),
    ]
    results: list[bool] = []
    for name, program, check in checks:
        files = [file for file in languages if languages[file] == name]
        print(f"{name}: {', '.join(files) or 'no files to check'}", flush=True)
        if files and not shutil.which(program):
            print(f"skipped the checks of {name} files: {program} is missing")
        elif files:
            results += check(files)
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
