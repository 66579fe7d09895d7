"""Rebuild examples/tasks/*.wasm from their sources.

``python tools/builders/build_tasks.py [NAME ...]`` builds the named tasks, or all of them. Text
modules (``.wat``) need only wasmtime. C sources need ziglang (dependency group "tasks")
and are skipped without it. ``javascript`` downloads the hash-pinned QuickJS sources, so
it is built only when it is named or ``--fetch`` is given.
"""

import hashlib
import importlib.util
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Final

import wasmtime

ROOT: Final = Path(__file__).resolve().parents[2]
TASKS: Final = ROOT / "examples" / "tasks"
PACKAGED: Final = ROOT / "src" / "zerostate" / "execution" / "tasks"
PACKAGED_NAMES: Final = ("sha256", "sha256_phases", "word_count")
BUILD_TIMEOUT_S: Final = 300
"""The first build compiles the C library: about 30 s."""

QUICKJS_TASK: Final = "javascript"

QUICKJS: Final = "quickjs==1.19.4"
"""Source distribution that carries QuickJS 2021-03-27 (MIT license)."""

QUICKJS_SHA256: Final = (
    "1205953abc24ff757f4a795304d5d61e4bf1e555c9ef6ec96a132d4b95535484"
)
"""Verified before the archive is unpacked."""

QUICKJS_SOURCES: Final = ("quickjs", "libregexp", "libunicode", "cutils", "libbf")
QUICKJS_FLAGS: Final = (
    "-D_GNU_SOURCE",
    # Disables atomics, stack checks and malloc_usable_size.
    "-DEMSCRIPTEN",
    "-DCONFIG_BIGNUM",
    '-DCONFIG_VERSION="2021-03-27"',
    # WebAssembly has only one rounding mode.
    "-DFE_UPWARD=0",
    "-DFE_DOWNWARD=0",
    "-w",
)

# zig's default stack of 16 MiB would make every module start with 257 pages.
C_FLAGS: Final = (
    "-target",
    "wasm32-wasi",
    "-Oz",
    "-s",
    "-Wall",
    "-Wextra",
    "-Wl,-z,stack-size=65536",
)
DEEP_STACK: Final = "-Wl,-z,stack-size=1048576"


def has_zig() -> bool:
    return importlib.util.find_spec("ziglang") is not None


def build(source: Path, target: Path) -> None:
    """Build `source` (``.wat`` or ``.c``) into `target`."""
    if source.suffix == ".wat":
        target.write_bytes(wasmtime.wat2wasm(source.read_text()))
        return
    # Use a relative path: an absolute one would be embedded in the module.
    subprocess.run(
        [sys.executable, "-m", "ziglang", "cc", *C_FLAGS, source.name, "-o", target],
        cwd=source.parent,
        check=True,
        timeout=BUILD_TIMEOUT_S,
    )


def build_javascript(source: Path, target: Path) -> None:
    """Fetch QuickJS and build `source` with it into `target`.

    Raises:
        ValueError: The download does not match `QUICKJS_SHA256`.
    """
    with tempfile.TemporaryDirectory() as temporary:
        source_dir = _download_quickjs(Path(temporary))
        (source_dir / source.name).write_bytes(source.read_bytes())
        names = [f"{name}.c" for name in QUICKJS_SOURCES]
        flags = (*C_FLAGS, *QUICKJS_FLAGS, DEEP_STACK)
        command = [sys.executable, "-m", "ziglang", "cc", *flags, source.name, *names]
        subprocess.run(
            [*command, "-o", target.resolve()],
            cwd=source_dir,
            check=True,
            timeout=BUILD_TIMEOUT_S,
        )


def _download_quickjs(directory: Path) -> Path:
    """Download and unpack QuickJS in `directory`; return its source directory."""
    pinned = directory / "requirement.txt"
    pinned.write_text(f"{QUICKJS} --hash=sha256:{QUICKJS_SHA256}\n")
    download = ["download", "--quiet", "--no-deps", "--no-binary=:all:"]
    hashed = ["--require-hashes", f"--requirement={pinned}", f"--dest={directory}"]
    subprocess.run(
        [sys.executable, "-m", "pip", *download, *hashed],
        check=True,
        timeout=BUILD_TIMEOUT_S,
    )
    (archive,) = directory.glob("*.tar.gz")
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    if digest != QUICKJS_SHA256:
        raise ValueError(
            f"{archive.name} has SHA-256 {digest}, expected {QUICKJS_SHA256}"
        )
    with tarfile.open(archive) as unpacked:
        unpacked.extractall(directory, filter="data")
    (sources,) = directory.glob("*/upstream-quickjs")
    return sources


def checksums() -> str:
    """Return the lines of SHA256SUMS."""
    return "".join(
        f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n"
        for path in sorted(TASKS.glob("*.wasm"))
    )


def main(names: list[str]) -> None:
    """Build the tasks, then update the checksums and the packaged copies."""
    may_download = QUICKJS_TASK in names or "--fetch" in names
    names = [name for name in names if name != "--fetch"]
    for source in sorted([*TASKS.glob("*.wat"), *TASKS.glob("*.c")]):
        if names and source.stem not in names:
            continue
        if source.stem == QUICKJS_TASK and not may_download:
            print(f"{source.name}: skipped; name it or pass --fetch")
            continue
        if source.suffix == ".c" and not has_zig():
            print(f"{source.name}: skipped; run `pip install --group tasks`")
            continue
        make = build_javascript if source.stem == QUICKJS_TASK else build
        make(source, source.with_suffix(".wasm"))
        print(f"{source.name}: {source.with_suffix('.wasm').stat().st_size} bytes")
    (TASKS / "SHA256SUMS").write_text(checksums())
    for name in PACKAGED_NAMES:
        built = (TASKS / name).with_suffix(".wasm")
        (PACKAGED / built.name).write_bytes(built.read_bytes())


if __name__ == "__main__":
    main(sys.argv[1:])
