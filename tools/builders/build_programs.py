"""Build examples/programs into examples/programs/modules, as documented in docs/network/writing-tasks.md.

``python tools/builders/build_programs.py [FILE ...]`` builds the named sources, or all of them.
A source whose compiler is not installed is skipped with a message.
"""

import os
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Final

PROGRAMS: Final = Path(__file__).resolve().parents[2] / "examples" / "programs"
MODULES: Final = PROGRAMS / "modules"
"""Modules are committed, except those from Go: each has 3 MB."""

BUILD_TIMEOUT_S: Final = 3600
"""The first build compiles a standard library, which takes up to a minute on an idle
machine and over ten on a busy one.
"""

COMMANDS: Final = {
    ".c": "python -m ziglang cc -target wasm32-wasi -O2 -s {name}.c -o {name}.wasm",
    ".cpp": "python -m ziglang c++ -target wasm32-wasi -O2 -s -fno-exceptions"
    " {name}.cpp -o {name}.wasm",
    ".go": "GOOS=wasip1 GOARCH=wasm go build -o {name}.wasm {name}.go",
    ".rs": "rustc --target wasm32-wasip1 -O -C strip=symbols {name}.rs -o {name}.wasm",
    ".zig": "python -m ziglang build-exe -target wasm32-wasi -O ReleaseFast -fstrip"
    " {name}.zig -femit-bin={name}.wasm",
}
"""The build commands of docs/network/writing-tasks.md, by file extension."""


def missing(language: str) -> str:
    """Return why the compiler for a file extension is unavailable, or "" if it works."""
    if language == ".go":
        return "" if shutil.which("go") else "go is not installed (https://go.dev/dl)"
    if language == ".rs":
        return _missing_for_rust()
    return "" if find_spec("ziglang") else "ziglang is not installed (make tasks)"


def _missing_for_rust() -> str:
    if not shutil.which("rustc"):
        return "rustc is not installed (https://rustup.rs)"
    query = ["rustc", "--target=wasm32-wasip1", "--print=target-libdir"]
    result = subprocess.run(query, capture_output=True, text=True, check=False)
    has_library = result.returncode == 0 and Path(result.stdout.strip()).is_dir()
    return "" if has_library else "run: rustup target add wasm32-wasip1"


def build(source: Path, target: Path) -> None:
    """Build `source` into `target` with the command for its language."""
    words = COMMANDS[source.suffix].format(name=source.stem).split()
    settings = dict(word.split("=") for word in words if word.startswith("GO"))
    command = [
        word.replace(f"{source.stem}.wasm", str(target.resolve()))
        for word in words[len(settings) :]
    ]
    if command[0] == "python":
        command[0] = sys.executable
    subprocess.run(
        command,
        # Use a relative path: an absolute one would be embedded in the module.
        cwd=source.parent,
        env={**os.environ, **settings},
        check=True,
        timeout=BUILD_TIMEOUT_S,
    )


def main(names: list[str]) -> None:
    MODULES.mkdir(exist_ok=True)
    for source in sorted(PROGRAMS.iterdir()):
        if source.suffix not in COMMANDS or (names and source.name not in names):
            continue
        if reason := missing(source.suffix):
            print(f"{source.name}: skipped; {reason}")
            continue
        target = MODULES / f"{source.name}.wasm"
        build(source, target)
        print(f"{source.name}: {target.stat().st_size} bytes")


if __name__ == "__main__":
    main(sys.argv[1:])
