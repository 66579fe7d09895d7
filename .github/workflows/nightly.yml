# Runs `make test-slow`, which takes too long for every change, and the checks that CI omits
# while their inputs are unchanged.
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
        run: apt-get update -qq && apt-get install -y -qq ca-certificates git python3-dev python3-venv
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # Tests run the released commits.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6 # Debian 12 has an older one
        with: { go-version: "1.27", cache: false }
      - uses: mamba-org/setup-micromamba@v2 # fetches Node, MongoDB, oauth2-proxy and RabbitMQ
        with: { init-shell: none }
      # Four consecutive seeds cover all rotated variants.
      - run: .ci/run test-slow SHARD=${{ matrix.shard }} SEED=${{ github.run_number }}
        env: { ZEROSTATE_REQUIRE: "mongod,netns,oauth2-proxy,rabbitmq" }
      # CI always uses the same seed, and so never finds a race that needs another.
      - run: .ci/run test ARGS="--shard ${{ matrix.shard }}"
        env: { ZEROSTATE_TEST_SEED: "${{ github.run_number }}" }

  platforms:
    strategy:
      fail-fast: false
      matrix:
        target: [lint-platforms, test-versions, test-windows ARGS=tests/e2e/test_portability.py]
    runs-on: ubuntu-latest
    container: debian:12
    timeout-minutes: 45
    steps:
      - name: Install what a fresh clone needs
        run: apt-get update -qq && apt-get install -y -qq ca-certificates git python3-dev python3-venv
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 } # The library is installed from this clone.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6 # Debian 12 has an older one
        with: { go-version: "1.27", cache: false }
      - uses: mamba-org/setup-micromamba@v2 # fetches Node, the newest Python and Windows CPython
        with: { init-shell: none }
      - run: .ci/run ${{ matrix.target }}
        env: { ZEROSTATE_REQUIRE: "newest-python,wine" }
