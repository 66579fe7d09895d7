#!/usr/bin/env bash
# Installs ".[stack]" from wheels on the newest Python that pyproject.toml lists, runs the
# stack's smoke test there, and then the given tests of the library.
#   tools/platforms/test_newest_python.sh TESTS... [pytest's options]
# tools/platforms/test_versions.sh calls it. Dependencies are resolved as for a user, not locked.
set -euo pipefail
cd "$(dirname "$0")/../.."

version="$(sed -n 's/.*Language :: Python :: \(3\.[0-9]*\)".*/\1/p' pyproject.toml | tail -n 1)"
place="$PWD/build/versions/python$version"
python="$place/conda/bin/python"

# Outside the checkout, because pyenv would otherwise follow .python-version.
if found="$(cd / && "python$version" -c 'import sys; print(sys.executable)' 2>/dev/null)"; then
    python="$found"
elif [[ -x "$python" ]]; then
    :
elif command -v micromamba >/dev/null; then
    micromamba create --yes --quiet --prefix "$place/conda" --override-channels \
        --channel conda-forge "python=$version"
elif [[ ",${ZEROSTATE_REQUIRE:-}," == *,newest-python,* ]]; then
    echo "Neither python$version nor micromamba is installed, but ZEROSTATE_REQUIRE demands newest-python." >&2
    exit 1
else
    echo "Skipped: install python$version or micromamba to test it."
    exit 0
fi

install() {
    .venv/bin/uv pip install --quiet --python "$place/venv/bin/python" \
        ${INDEX:+--default-index "$INDEX"} "$@" ||
        .venv/bin/python -m pip --disable-pip-version-check --python "$place/venv/bin/python" \
            install --quiet "$@"
}

"$python" -m venv --clear --without-pip "$place/venv"
# A copy, because a build writes into its source tree.
rm -rf "$place/source"
mkdir "$place/source"
git ls-files -z pyproject.toml setup.py README.md LICENSE src | xargs -0 cp --parents -t "$place/source"
install --only-binary :all: --no-binary zerostate "$place/source[stack]"
unset ZEROSTATE_COMPILED_IN
"$place/venv/bin/python" tools/platforms/smoke_stack.py

mapfile -t test_tools < <(grep -oE \
    '^(cryptography|hypothesis|pytest|pytest-timeout|pytest-trio|structlog|trio)==\S+' .ci/newest.lock)
install "${test_tools[@]}"
PYTHONPATH=tests "$place/venv/bin/python" -m pytest --quiet -p kit.library_only \
    --override-ini pythonpath=tests --confcutdir tests/unit/telemetry "$@"
