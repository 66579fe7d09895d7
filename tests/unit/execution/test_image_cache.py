"""The cache of Python images: eviction, and progress reports of uncached steps."""

import os
import threading

import pytest

from zerostate.errors import OutputError
from zerostate.execution.python import build_progress, image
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


def test_slow_step_is_reported_unless_it_is_cached(tmp_path, monkeypatch, caplog):
    reported = threading.Event()

    def slow_adapt(_interpreter):
        assert reported.wait(10)
        return b"module"

    def on_record(record):
        if "adapting the interpreter" in record.getMessage():
            reported.set()
        return True

    monkeypatch.setattr(build_progress, "FIRST_REPORT_S", 0)
    monkeypatch.setattr(image, "adapt", slow_adapt)
    monkeypatch.setattr(caplog.handler, "filters", [on_record])
    builder = image.ImageBuilder(b"", tmp_path / "cache")

    assert builder.plain() == builder.plain()
    assert caplog.text.count("preparing the script: adapting the interpreter (") == 1
