# Runs what .ci/run says, which also runs without GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    container: debian:12 # has all that the tests drive; Ubuntu has no chromium-headless-shell
    timeout-minutes: 60
    steps:
      - name: Install what a fresh clone needs
        run: apt-get update -qq && apt-get install -y -qq ca-certificates git python3-dev python3-venv
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # Tests run the released commits.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6 # Debian 12 has an older one
        with: { go-version: "1.27", cache: false }
      - uses: mamba-org/setup-micromamba@v2 # fetches Node, the newest Python and Windows CPython
        with: { init-shell: none }
      - uses: actions/cache@v4 # the record of .ci/if-changed
        with:
          path: ~/.cache/zerostate/passed
          key: passed-${{ github.run_id }}
          restore-keys: passed-
      - run: .ci/run

  # The library and the stack, installed from wheels only. Peers need Linux.
  portable:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, macos-15-intel, windows-latest]
        python: ["3.11", "3.15"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    defaults:
      run: { shell: bash }
    steps:
      # The tests compare the bytes of files in the repository.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: { python-version: "${{ matrix.python }}" }
      - run: python -m pip install --only-binary ":all:" --require-hashes --requirement .ci/platforms.lock
      - run: python -m pip install --no-deps --no-build-isolation .
      - run: python -m pytest --override-ini pythonpath=tests -m "not (slow or collector)" @.ci/portable-tests.txt

  # Both images with `docker run`, and then the Compose file.
  container:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: make test-container ARGS=--compose

  # Beside the others: when its version or components change, the Collector is built for minutes.
  collector:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: { go-version: "1.27", cache: false }
      - uses: actions/cache@v4
        with:
          path: ~/.cache/zerostate/otelcol-*
          key: collector-${{ hashFiles('tests/interop/collector/*') }}
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq libgmp-dev python3-dev python3-venv
      - run: make test-collector
