"""The memory limit follows its option and the container."""

import pytest

from zerostate._base.platform import memory
from zerostate.errors import ConfigError
from zerostate.stack.config.memory_limit import (
    budget_within,
    effective_limit_bytes,
    parse_memory_limit,
)

MB = 10**6


@pytest.fixture
def cgroups(tmp_path, monkeypatch):
    monkeypatch.setattr(memory, "_CGROUPS", tmp_path)
    monkeypatch.setattr(memory, "_OWN_CGROUPS", tmp_path / "own")

    def write(files):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(f"{text}\n")

    return write


@pytest.mark.parametrize(
    ("text", "size_bytes"),
    [("", None), ("300MB", 300 * MB), (" 1.5 gb", 1_500 * MB), ("512Mi", 2**29)],
)
def test_sizes_are_parsed(text, size_bytes):
    assert parse_memory_limit(text) == size_bytes


@pytest.mark.parametrize("text", ["300", "50%", "-1GB"])
def test_error_names_the_option(text):
    with pytest.raises(ConfigError, match="--memory-limit"):
        parse_memory_limit(text)


@pytest.mark.parametrize(
    "files",
    [
        {"own": "0::/", "memory.max": 400 * MB},
        {"own": "0::/a/b", "a/b/memory.max": "max", "a/memory.max": 400 * MB},
        {"own": "0::/a", "a/memory.max": "max", "a/memory.high": 400 * MB},
        {"own": "0::/a/b", "a/b/memory.max": 500 * MB, "a/memory.high": 400 * MB},
        {"own": "0::/", "memory.max": 400 * MB, "memory.high": "max"},
        {"own": "4:memory:/docker/1", "memory/memory.limit_in_bytes": 400 * MB},
    ],
)
def test_container_lowers_the_default_and_the_option(cgroups, files, caplog):
    assert effective_limit_bytes(None, 600 * MB) == 600 * MB
    cgroups(files)

    assert effective_limit_bytes(None, 600 * MB) == 400 * MB
    assert effective_limit_bytes(350 * MB, 600 * MB) == 350 * MB
    assert not caplog.text
    assert effective_limit_bytes(900 * MB, 600 * MB) == 400 * MB
    assert "exceeds the 400 MB" in caplog.text


def test_limit_below_the_minimum_is_reported(cgroups, caplog):
    cgroups({"memory.max": 200 * MB})

    assert effective_limit_bytes(None, 600 * MB) == 300 * MB
    assert "allows 200 MB of memory, but the stack needs at least 300 MB" in caplog.text


def test_limit_that_the_kernel_has_rounded_gives_no_warning(cgroups, caplog):
    cgroups({"own": "0::/", "memory.max": 299_999_232})

    assert effective_limit_bytes(300 * MB, 600 * MB) == 300 * MB
    assert not caplog.records


@pytest.mark.parametrize(
    ("limit_mb", "budget_mb"), [(300, 300), (600, 500), (750, 600)]
)
def test_budget_leaves_room_for_peaks(limit_mb, budget_mb):
    assert budget_within(limit_mb * MB) == budget_mb * MB
