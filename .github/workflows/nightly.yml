# Runs `make test-slow`, which takes too long for every change.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  slow:
    strategy:
      fail-fast: false
      matrix:
        shard: [1/6, 2/6, 3/6, 4/6, 5/6, 6/6]
    runs-on: ubuntu-latest
    container:
      image: debian:12
      # Tests create network namespaces, and wait until orphaned processes are reaped.
      options: --privileged --init
    timeout-minutes: 90
    steps:
      - name: Install what a fresh clone needs
        run: >-
          apt-get update -qq && apt-get install -y -qq
          ca-certificates git python3-dev python3-venv iproute2 nftables postgresql redis-server
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # Tests run the released commits.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6 # Debian 12 has an older one
        with: { go-version: "1.26", cache: false }
      - run: .ci/run test-slow SHARD=${{ matrix.shard }}
        env: { ZEROSTATE_REQUIRE: "netns,postgresql,pypi,redis" }
