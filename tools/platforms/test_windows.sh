#!/usr/bin/env bash
# Runs tests with Windows CPython under Wine. Installs Wine (with apt-get, as root or through
# sudo), CPython (from conda-forge, with micromamba) and the wheels of .ci/platforms.lock. All
# but Wine is in build/windows.
#   tools/platforms/test_windows.sh [pytest's arguments]     default: the tests in .ci/portable-tests.txt
set -euo pipefail
cd "$(dirname "$0")/../.."

version=3.11 # The oldest supported version lacks the most functions on Windows.
place="$PWD/build/windows"
python="$place/python"

skip() {
    if [[ ",${ZEROSTATE_REQUIRE:-}," == *,wine,* ]]; then
        echo "$1, but ZEROSTATE_REQUIRE demands wine." >&2
        exit 1
    fi
    echo "Skipped: $1."
    exit 0
}

[[ "$(uname -m)" == x86_64 ]] || skip "Windows CPython needs an x86-64 machine"
[[ -e "$python/python.exe" ]] || command -v micromamba >/dev/null ||
    skip "micromamba, which fetches Windows CPython, is not installed"

apt_install() {
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq)
    ((EUID == 0)) || apt=(sudo --non-interactive "${apt[@]}")
    { "${apt[@]}" update && "${apt[@]}" install -y --no-install-recommends "$@"; } >/dev/null
}

command -v wine >/dev/null || apt_install wine wine64 ||
    skip "Wine is missing and could not be installed (apt-get install wine wine64)"
# Debian packages the preloader separately. Without it, a process fails to start whenever Linux
# happens to place its heap at the fixed address of Windows' shared user data.
if [[ -e /usr/lib/wine/wine64 && ! -e /usr/lib/wine/wine64-preloader ]]; then
    apt_install wine64-preloader ||
        echo "Without wine64-preloader, a process occasionally fails to start." >&2
fi

# These channels explain a process that ends without output of its own.
export WINEPREFIX="$place/prefix" WINEDEBUG=-all,err+virtual,err+seh
export WINEPATH="Z:$python;Z:$python/Library/bin;Z:$python/Scripts"
# Wine must not offer downloads or start a debugger, and NumPy crashes with Wine's C runtime.
export WINEDLLOVERRIDES="mscoree,mshtml,winedbg.exe,winemenubuilder.exe=;ucrtbase=n,b"
# Wine derives the encoding of file names from the locale.
export LC_ALL=C.UTF-8
unset DISPLAY WAYLAND_DISPLAY
# This stops only the processes of this prefix.
trap 'wineserver --kill || true' EXIT

# Windows CPython cannot use a Linux terminal or a redirected file reliably, but it can use pipes.
windows_python() { wine "$python/python.exe" "$@" </dev/null 2>&1 | cat; }

create_prefix() {
    # An idle server exits, and drops a process that connects just then.
    wineboot --init && wineserver --wait && wine winecfg -v win10 && wineserver --wait
    # Extensions written in Rust import ProcessPrng, which Wine 8 has only under its old name.
    local library="$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll"
    if [[ ! -e "$library" ]]; then
        printf 'EXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >"$place/forwarder.def"
        ld -m i386pep --dll --entry 0 --output "$library" "$place/forwarder.def"
    fi
}

install_packages() {
    micromamba create --yes --quiet --prefix "$python" --platform win-64 --override-channels \
        --channel conda-forge "python=$version" --no-pyc
    # As in tools/environment/setup_venv.sh: uv does not read pip's settings.
    local index="${PIP_INDEX_URL:-$(.venv/bin/python -m pip config get global.index-url 2>/dev/null || true)}"
    .venv/bin/uv pip install --quiet ${index:+--default-index "$index"} --python .venv/bin/python \
        --python-platform x86_64-pc-windows-msvc --python-version "$version" --only-binary :all: \
        --target "$python/Lib/site-packages" --require-hashes --requirement .ci/platforms.lock
}

if ! cmp -s .ci/platforms.lock "$place/installed.lock"; then
    echo "==> installing Windows CPython $version in $place"
    rm -rf "$place"
    mkdir -p "$place"
    create_prefix </dev/null >"$place/prefix.log" 2>&1 &
    install_packages
    wait $! || { cat "$place/prefix.log"; exit 1; }
    cp .ci/platforms.lock "$place/installed.lock"
fi

# Build and install as a user without a compiler would. The copy keeps the build's files out of
# the source tree.
rm -rf "$place/source"
mkdir "$place/source"
git ls-files -z --cached --others --exclude-standard pyproject.toml setup.py README.md LICENSE src |
    tar --create --null --files-from - --ignore-failed-read | tar --extract --directory "$place/source"
windows_python -m pip --disable-pip-version-check install --quiet --no-index --no-deps --no-compile \
    --no-build-isolation --no-warn-script-location --force-reinstall "Z:$place/source"

(($#)) || set -- @.ci/portable-tests.txt
windows_python -m pytest --quiet --override-ini pythonpath=tests -m "not (slow or collector)" "$@"
