name: CI

on:
  push:
    branches: [main]
  pull_request:
  # New advisories appear without a commit.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-latest
    # The gate installs Debian's packages as root, and mounts small file systems to fill them.
    container:
      image: rust:1.100-bookworm
      options: --cap-add SYS_ADMIN --security-opt apparmor=unconfined
    # A run without the cache builds all dependencies, and checks every area.
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@v4
        with:
          # The gate checks the commits that have raised a budget.
          fetch-depth: 0
      - uses: actions/cache@v4
        with:
          path: ~/.cache/gramme
          key: gate-${{ hashFiles('Cargo.lock') }}-${{ github.sha }}
          restore-keys: gate-${{ hashFiles('Cargo.lock') }}-
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: bash .ci/run

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.100
      # Many of the other tests need Linux's namespaces, /proc or fault injection.
      - run: "cargo test --locked --workspace -- one_node:: apply:: documented::"
      - run: cargo test --locked --workspace --exclude gramme --exclude gramme-server --exclude gramme-sim

  advisories:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories
