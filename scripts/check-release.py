#!/usr/bin/env python3
"""Installs what scripts/release has made outside the checkout, and runs the examples of the README and of each client with it."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
FILES = ROOT / "target/release-files"


def examples(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)


def run(commands: str) -> str:
    done = subprocess.run(["bash", "-ec", commands], check=False, capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"this failed:\n{commands}\n{done.stdout}{done.stderr}")
    return done.stdout


def expect(what: str, output: str, *parts: str) -> None:
    if not re.search(".*".join(map(re.escape, parts)), output, re.DOTALL):
        sys.exit(f"{what} prints something else than {parts}:\n{output}")
    print(f"{what} works", flush=True)


def check_readme() -> None:
    blocks = [block for block in examples("README.md", "sh") if "cargo" not in block.replace("`cargo dev`", "")]
    # `gramme status` fails while a node is down.
    commands = re.sub(r"^export PATH.*", "", "".join(blocks), flags=re.MULTILINE).replace("gramme status ", "gramme status || true ")
    output = run(f"{commands}\ncurl -s localhost:7420/v1/kv/carts/u42")
    expect("the README", output, "1\n", "2\n", "DEGRADED", "OK\n", "killed\n\n", '{"pen":1,"ink":1,"paper":2}')


def check_clients() -> None:
    for client, file in (("python", "example.py"), ("js", "example.mjs"), ("go", "example.go")):
        Path(file).write_text(examples(f"clients/{client}/README.md", client)[0])
    expect("the Python client", run(f"python3 -m venv venv; venv/bin/pip -q install --no-index {FILES}/*.whl; venv/bin/python example.py"), "buy ink")
    expect("the JavaScript client", run(f"npm init -y; npm install --offline {FILES}/gramme-client-*.tgz; node example.mjs"), "buy ink")
    go = "go mod init example; go mod edit -replace gramme=./gramme-go; go mod tidy; go run example.go"
    expect("the Go client", run(f"tar -xzf {FILES}/gramme-go-*.tar.gz; {go}"), "buy ink <nil>")
    patches = " ".join(f'--config "patch.crates-io.{name}.path=\\"$(echo $PWD/{name}-*)\\""' for name in ("gramme-api", "gramme-core", "gramme-text"))
    rust = f"cargo run --quiet {patches} --manifest-path gramme-client-*/Cargo.toml --example cart"
    expect("the Rust client", run(f"for crate in {FILES}/*.crate; do tar -xzf $crate; done; {rust}"), 'the cart has ["cup"]')


def check_licenses() -> None:
    archives = [file for file in FILES.iterdir() if file.name.endswith((".tgz", ".tar.gz", ".crate", ".whl"))]
    for file in archives:
        expect(f"the license in {file.name}", run(f"python3 -m {'zipfile' if file.suffix == '.whl' else 'tarfile'} --list {file}"), "LICENSE")
    for file in (Path("root/usr/share/doc/gramme/NOTICES"), *FILES.glob("*-linux-*"), *FILES.glob("*-image-*")):
        text = file.read_bytes().decode("latin-1")
        expect(f"the notices in {file.name}", text[text.find("Gramme is under this license") :][:2_000_000], "mimalloc", "PUC-Rio")


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="gramme-") as directory:
        os.chdir(directory)
        run(f"(cd {FILES}; sha256sum --check SHA256SUMS); dpkg-deb --extract {FILES}/*_$(dpkg --print-architecture).deb root")
        check_licenses()
        os.environ["PATH"] = f"{directory}/root/usr/bin:{os.environ['PATH']}"
        with subprocess.Popen(["gramme", "dev", "--json"], stdout=subprocess.PIPE) as cluster:
            try:
                if not (cluster.stdout and cluster.stdout.readline()):
                    sys.exit("gramme dev does not start")
                check_readme()
                check_clients()
            finally:
                cluster.terminate()


if __name__ == "__main__":
    main()
