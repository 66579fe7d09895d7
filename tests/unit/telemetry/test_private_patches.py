"""The conditions under which another project's private names are patched."""

import importlib
import sys
from types import ModuleType

import pytest

from zerostate.telemetry.profiling import known_frames
from zerostate.telemetry.runtime import private_patches
from zerostate.telemetry.runtime.private_frames import Frame, Role
from zerostate.telemetry.runtime.private_patches import (
    PATCHES,
    STANDARD_LIBRARY,
    Patch,
    obstacle,
)
from zerostate.telemetry.runtime.versions import VersionRange


@pytest.mark.parametrize(
    ("version", "name", "reason"),
    [
        ("1.5b0", "_load", ""),
        ("1.1", "_load", "my-shelf 1.1 is not supported (only my-shelf>=1.2,<2)"),
        ("2.0", "_load", "my-shelf 2.0 is not supported (only my-shelf>=1.2,<2)"),
        ("1.5", "_renamed", "shelf.core has no _load"),
    ],
)
def test_patch_is_skipped_and_reported_once_outside_its_range(
    version, name, reason, *, tmp_path, monkeypatch, caplog
):
    (tmp_path / f"My_Shelf-{version}.dist-info").mkdir()
    module = ModuleType("shelf.core")
    vars(module).update({"__file__": str(tmp_path / "shelf/core.py"), name: None})
    patch = Patch(VersionRange("my-shelf", "1.2", "2"), ("_load",), "it is not traced")
    monkeypatch.setitem(PATCHES, "shelf.core", patch)
    monkeypatch.setitem(sys.modules, "shelf.core", module)
    monkeypatch.setattr(private_patches, "_reported", set())
    patched = []

    for _ in range(2):
        private_patches.patch_when_imported("shelf.core", patched.append)

    assert bool(patched) == (not reason)
    assert caplog.messages == [f"telemetry: {reason}, so it is not traced"] * bool(
        reason
    )


POOL = """
class Worker:
    def run(self):
        return self.run_job(None)

    def run_job(self, context):
        return self.queue

    @classmethod
    def submit(cls, context):
        def work():
            return context
        return work
"""


@pytest.mark.parametrize(
    ("functions", "variables", "found"),
    [
        (("Worker.run_job", "Worker.run"), ("context",), ["Worker.run_job"]),
        (("Worker.gone", "Worker.run"), (), ["Worker.run"]),
        (("Worker.run_job",), ("self.jobs", "self.queue"), ["Worker.run_job"]),
        (
            ("Worker.submit.<locals>.work",),
            ("context",),
            ["Worker.submit.<locals>.work"],
        ),
        (("Worker.run",), ("context",), []),
        (("Worker.run",), ("self.queue",), []),
        (("Worker.gone",), ("context",), []),
        (("Worker.submit.<locals>.gone",), ("context",), []),
    ],
)
def test_function_is_recognised_only_with_its_variable_and_is_otherwise_reported(
    functions, variables, found, monkeypatch, caplog
):
    module = ModuleType("pool")
    exec(POOL, vars(module))
    frame = Frame(Role.WORKER, functions, variables)
    patch = Patch(VersionRange("pool", "1"), loss="jobs are lost", frames=(frame,))
    monkeypatch.setattr(known_frames, "PATCHES", {"pool": patch})
    monkeypatch.setitem(PATCHES, "pool", patch)
    monkeypatch.setitem(sys.modules, "pool", module)
    monkeypatch.setattr(private_patches, "_reported", set())
    monkeypatch.setattr(known_frames, "_known", {})

    known_frames.recognise.__wrapped__(Role.WORKER)

    assert [name for _, name in known_frames._known] == found
    if found:
        assert not caplog.messages
    else:
        missing = f"{functions[0]} with the variable {variables[0]}"
        assert caplog.messages == [
            f"telemetry: pool has no {missing}, so jobs are lost"
        ]


@pytest.mark.parametrize(
    "name",
    [name for name, patch in PATCHES.items() if patch.versions is STANDARD_LIBRARY],
)
def test_standard_library_has_the_private_names(name):
    assert obstacle(importlib.import_module(name)) == ""
