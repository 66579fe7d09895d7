"""The conditions under which another project's private names are patched."""

import sys
from types import ModuleType

import pytest

from zerostate.telemetry.runtime import private_patches
from zerostate.telemetry.runtime.private_patches import PATCHES, Patch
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
