"""Eviction from the cache of Python images."""

import os

import pytest

from zerostate.errors import OutputError
from zerostate.execution.python import image
from zerostate.execution.python.packages import Requirements


def test_build_evicts_least_recently_used_steps(tmp_path, monkeypatch):
    cache = tmp_path / "cache"
    cache.mkdir()
    for used_at_s, name in enumerate(["old", "recent", "newest"]):
        (cache / name).touch()
        os.utime(cache / name, (used_at_s, used_at_s))
    monkeypatch.setattr(image, "MAX_CACHE_BYTES", 2 * (cache / "old").stat().st_blksize)
    # The missing file ends the build before it needs an interpreter.
    requirements = Requirements(file=tmp_path / "gone.txt")

    with pytest.raises(OutputError):
        image.ImageBuilder(b"", cache).build(requirements, ["a.py"], {}, {})

    assert {path.name for path in cache.iterdir()} == {"recent", "newest"}
