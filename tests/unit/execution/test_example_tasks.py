"""The committed example modules match their sources and the packaged copies."""

import hashlib
import importlib.util
from pathlib import Path

import pytest

from zerostate.execution.examples import sha256_module, word_count_module

ROOT = Path(__file__).parents[3]
TASKS = ROOT / "examples" / "tasks"


def load_tool():
    spec = importlib.util.spec_from_file_location(
        "build_tasks", ROOT / "tools/builders/build_tasks.py"
    )
    tool = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(tool)
    return tool


tool = load_tool()
# The excluded source needs network access to download its dependency.
OWN_C_SOURCES = [
    path for path in sorted(TASKS.glob("*.c")) if path.stem != tool.QUICKJS_TASK
]


@pytest.mark.parametrize("source", sorted(TASKS.glob("*.wat")), ids=lambda p: p.name)
def test_wat_module_builds_reproducibly(source, tmp_path):
    tool.build(source, tmp_path / "built.wasm")

    committed = source.with_suffix(".wasm").read_bytes()
    assert (tmp_path / "built.wasm").read_bytes() == committed


@pytest.mark.skipif(not tool.has_zig(), reason="ziglang is not installed (make tasks)")
@pytest.mark.parametrize("source", OWN_C_SOURCES, ids=lambda p: p.name)
def test_c_module_builds_reproducibly(source, tmp_path):
    tool.build(source, tmp_path / "built.wasm")

    committed = source.with_suffix(".wasm").read_bytes()
    assert (tmp_path / "built.wasm").read_bytes() == committed


def test_checksums_match_modules():
    assert (TASKS / "SHA256SUMS").read_text() == tool.checksums()


def test_sources_and_modules_correspond():
    sources = {path.stem for path in TASKS.iterdir() if path.suffix in {".c", ".wat"}}

    assert {path.stem for path in TASKS.glob("*.wasm")} == sources


def test_packaged_modules_match_examples():
    assert sha256_module() == (TASKS / "sha256.wasm").read_bytes()
    assert word_count_module() == (TASKS / "word_count.wasm").read_bytes()
    assert hashlib.sha256(sha256_module()).hexdigest() in tool.checksums()


def test_modules_are_within_commit_size_limit():
    assert max(path.stat().st_size for path in TASKS.glob("*.wasm")) < 1_500_000
