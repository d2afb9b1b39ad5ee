name: Release

# Builds the files of a release, and keeps them as the artifact `release`. It publishes nothing.
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  program:
    strategy:
      matrix:
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: sudo apt-get update && sudo apt-get install -y buildah musl-tools redis-tools
      - run: rustup default 1.100 && rustup component add llvm-tools && rustup target add "$(uname -m)-unknown-linux-musl"
      - run: scripts/release program
      - uses: actions/upload-artifact@v4
        with:
          name: part-${{ matrix.machine }}
          path: target/release-files

  release:
    needs: program
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    defaults:
      run:
        shell: bash -el {0}
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: release
          create-args: kubernetes-helm mdbook syft
      - run: sudo apt-get update && sudo apt-get install -y redis-tools
      - uses: actions/download-artifact@v4
        with:
          pattern: part-*
          merge-multiple: true
          path: target/release-files
      - run: scripts/release common "$GITHUB_REF_NAME"
      - run: scripts/release checksums
      - run: scripts/check-release.py
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/release-files
