#!/usr/bin/env bash
# Runs the telemetry library's tests in two minimal environments, with the oldest and the
# newest versions of its dependencies. The library is installed as users install it, from
# the wheel and from Git. Finally, tests the newest Python, and the newest releases of the
# projects whose private names the library uses.
#   tools/platforms/test_versions.sh [pytest options]
# `make lock` selects the versions (tools/environment/lock_versions.py).
set -euo pipefail
cd "$(dirname "$0")/../.."

place=build/versions
# Only the tests that use these dependencies; the main suite covers the rest.
mapfile -t tests < <(grep -rlE --include='test_*.py' \
    'opentelemetry|typing_extensions|grpc|zstandard|structlog' tests/unit/telemetry)
tests+=(tests/integration/telemetry/test_{export_grpc,readme_example}.py)
# The tests that depend on private names of the standard library, or of other projects.
canaries=(tests/unit/telemetry/test_{call_sites,private_patches,stack_sampling}.py)
export CC="$PWD/tools/environment/quick_cc.sh" ZEROSTATE_COMPILED_IN="$PWD/src/zerostate/compiled"
mkdir -p "$place"

# As in tools/environment/setup_venv.sh: uv is faster, but does not read pip's settings.
index="${PIP_INDEX_URL:-$(.venv/bin/python -m pip config get global.index-url 2>/dev/null || true)}"

# Installs into one of the environments, which have no installer themselves.
install() {
    local python="$place/$1/bin/python"
    shift
    .venv/bin/uv pip install --quiet --python "$python" ${index:+--default-index "$index"} "$@" ||
        .venv/bin/python -m pip --disable-pip-version-check --python "$python" \
            install --quiet "${@/#--reinstall/--force-reinstall}"
}

prepare() {
    local kind="$1" venv="$place/$1"
    if ! cmp -s ".ci/$kind.lock" "$venv/installed.lock"; then
        .venv/bin/python -m venv --clear --without-pip "$venv"
        install "$kind" --require-hashes --requirement ".ci/$kind.lock"
        cp ".ci/$kind.lock" "$venv/installed.lock"
    fi
}

run_tests() {
    local kind="$1"
    shift
    # tests/conftest.py needs all of ZeroState. The library warns about unknown ZEROSTATE_*
    # variables.
    env -u ZEROSTATE_COMPILED_IN PYTHONPATH=tests "$place/$kind/bin/python" -m pytest --quiet \
        -p kit.library_only --override-ini pythonpath=tests --confcutdir tests/unit/telemetry \
        "${tests[@]}" "$@"
}

# Both distributions have the same contents, and each runs all the tests.
try_oldest() {
    rm -rf "$place/dist"
    .venv/bin/python -m build --no-isolation --outdir "$place/dist" . >"$place/build.log" 2>&1 ||
        { cat "$place/build.log"; exit 1; }
    prepare oldest
    install oldest --no-deps --reinstall "$place"/dist/*.whl
    run_tests oldest "$@"
}

try_newest() {
    prepare newest &&
        install newest --no-deps --reinstall "git+file://$PWD" &&
        run_tests newest "$@"
}

# Nothing is pinned here, because users get these releases as soon as they are published.
try_releases() {
    local canary=tests/interop/run/canary.py python="$place/releases/bin/python"
    local packages tools pythons=(.venv/bin/python "$place"/python3.*/venv/bin/python)
    mapfile -t packages < <(.venv/bin/python "$canary" --requirements)
    mapfile -t tools < <(grep -oE '^(hypothesis|pytest(-timeout|-trio)?)==\S+' .ci/newest.lock)
    export PYTHONPATH=src:tests ZEROSTATE_COMPILED=0
    unset ZEROSTATE_COMPILED_IN
    # Some projects, such as Django, publish their newest release only for a recent Python.
    [[ -x "${pythons[-1]}" ]] || unset 'pythons[-1]'
    # The second installation keeps one project's upper limit from hiding another's release.
    "${pythons[-1]}" -m venv --clear --without-pip "$place/releases" &&
        install releases "${packages[@]}" "${tools[@]}" opentelemetry-sdk &&
        install releases --upgrade --no-deps "${packages[@]}" &&
        "$python" "$canary" &&
        "$python" -m pytest --quiet -p kit.library_only --override-ini pythonpath=tests \
            --confcutdir tests/unit/telemetry "${canaries[@]}"
}

try_oldest "$@" >"$place/oldest.log" 2>&1 &
failed=0
echo "==> the newest versions"
(try_newest "$@") || failed=1
echo "==> the oldest versions"
wait $! || failed=1
cat "$place/oldest.log"
echo "==> the newest Python"
INDEX="$index" tools/platforms/test_newest_python.sh "${tests[@]}" "${canaries[@]}" "$@" || failed=1
echo "==> the newest releases of the patched projects"
(try_releases) || failed=1
exit "$failed"
