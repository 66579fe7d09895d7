#!/usr/bin/env bash
# Builds .venv from a lock file and installs this repository into it, editable.
#   tools/environment/setup_venv.sh runtime    dependencies of `make demo`
#   tools/environment/setup_venv.sh full       also the tools for `make test` and `make lint`
# Called by the Makefile, which skips it while the stamp files are up to date.
set -euo pipefail
cd "$(dirname "$0")/../.."

kind="${1:?runtime or full}"
case "$kind" in
    runtime) lock=requirements/runtime.lock ;;
    full) lock=requirements/dev.lock ;;
    *) echo "tools/environment/setup_venv.sh: expected runtime or full, got '$kind'" >&2; exit 2 ;;
esac

python="$(tools/environment/check_prerequisites.sh)"
started_s=$SECONDS

if ! .venv/bin/python -c 'import pip' 2>/dev/null; then
    echo "==> .venv with $("$python" --version) ($python)"
    "$python" -m venv --clear .venv
fi

pip=(.venv/bin/python -m pip --disable-pip-version-check)
echo "==> installing $(grep -c '==' "$lock") locked packages from $lock (up to a minute the first time)"
# uv is four times faster than pip, but does not read pip's settings.
index="${PIP_INDEX_URL:-$("${pip[@]}" config get global.index-url 2>/dev/null || true)}"
"${pip[@]}" install --quiet --require-hashes --requirement requirements/installer.lock &&
    .venv/bin/uv pip install --python .venv/bin/python \
        ${index:+--default-index "$index"} --require-hashes --requirement "$lock" || {
    echo "==> uv cannot install here; trying pip, which takes one or two minutes"
    "${pip[@]}" install --require-hashes --requirement "$lock" |
        # Print one line per package; pip's errors still go to stderr.
        sed -u -n -e 's/^Collecting \([^ ]*\).*/    \1/p' -e '/^Building/p'
}

# Precompile the bytecode that the demo imports, a quarter of what is installed. The rest is
# compiled on first use, if ever.
load() { PYTHONPATH=src .venv/bin/python -c "import $1"; }
load "zerostate.cli.demo.command, zerostate.node.app, zerostate.node.ops.server, \
    zerostate.p2p._libp2p, zerostate.payment.chain._web3, zerostate.payment.devchain" &
load "zerostate.stack.app.stack, zerostate.execution.worker" &
"${pip[@]}" install --quiet --no-deps --no-build-isolation --editable .
wait

touch .venv/.installed-runtime
if [[ "$kind" == full ]]; then
    touch .venv/.installed
fi
echo "==> ready after $((SECONDS - started_s)) s"
