"""Integrity and eviction of the on-disk module cache."""

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zerostate.errors import ConfigError
from zerostate.evidence.identity import Identity
from zerostate.execution.modules import (
    MAC_BYTES,
    SUFFIX,
    ModuleCache,
    cache_key,
    mac_key,
)

KEY = bytes(32)
ONE, TWO, THREE = ("1" * 64, "2" * 64, "3" * 64)


def open_cache(directory, *, key=KEY, max_entries=10, max_bytes=10_000):
    return ModuleCache(directory, key=key, max_entries=max_entries, max_bytes=max_bytes)


def entry(directory, key):
    return directory / f"{key}{SUFFIX}"


@pytest.fixture
def directory(tmp_path):
    return tmp_path / "modules"


def test_entry_round_trips_across_restart(directory):
    cache = open_cache(directory)
    cache.write(ONE, b"code")

    assert cache.read(ONE) == b"code"
    assert open_cache(directory).read(ONE) == b"code"
    assert open_cache(directory).contains(ONE)
    assert cache.read(TWO) is None
    assert (cache.counts.hits, cache.counts.misses) == (1, 1)


def test_directory_and_files_are_private(directory):
    open_cache(directory).write(ONE, b"code")

    assert directory.stat().st_mode & 0o777 == 0o700
    assert entry(directory, ONE).stat().st_mode & 0o077 == 0


def test_shared_directory_is_rejected(directory):
    directory.mkdir(mode=0o755)

    with pytest.raises(ConfigError, match="chmod 700"):
        open_cache(directory)


def test_uncreatable_directory_is_rejected(tmp_path):
    (tmp_path / "file").write_bytes(b"")

    with pytest.raises(ConfigError, match=r"^module cache "):
        open_cache(tmp_path / "file" / "below")


@given(position=st.integers(0, 100), change=st.integers(1, 255))
def test_modified_entry_is_rejected_and_deleted(tmp_path_factory, position, change):
    directory = tmp_path_factory.mktemp("cache") / "modules"
    cache = open_cache(directory)
    cache.write(ONE, b"native code")
    path = entry(directory, ONE)
    data = bytearray(path.read_bytes())
    data[position % len(data)] ^= change
    path.write_bytes(data)

    assert cache.read(ONE) is None
    assert cache.counts.refused == 1
    assert not path.exists()


@pytest.mark.parametrize("length", [0, 1, MAC_BYTES - 1, MAC_BYTES, MAC_BYTES + 3])
def test_truncated_entry_is_rejected(directory, length):
    cache = open_cache(directory)
    cache.write(ONE, b"code")
    entry(directory, ONE).write_bytes(entry(directory, ONE).read_bytes()[:length])

    assert cache.read(ONE) is None


def test_renamed_entry_is_rejected(directory):
    cache = open_cache(directory)
    cache.write(ONE, b"code")
    entry(directory, ONE).rename(entry(directory, TWO))

    assert cache.read(TWO) is None
    assert cache.counts.refused == 1


def test_entry_from_another_node_is_rejected(directory):
    open_cache(directory).write(ONE, b"code")

    assert open_cache(directory, key=b"another" * 4).read(ONE) is None


def test_entry_limit_evicts_least_recently_used(directory):
    cache = open_cache(directory, max_entries=2)
    cache.write(ONE, b"1")
    cache.write(TWO, b"2")
    cache.read(ONE)
    cache.write(THREE, b"3")

    assert cache.counts.evicted == 1
    assert [cache.read(key) for key in (ONE, TWO, THREE)] == [b"1", None, b"3"]
    assert len(list(directory.iterdir())) == 2


def test_size_limit_evicts_least_recently_used(directory):
    cache = open_cache(directory, max_bytes=2 * (MAC_BYTES + 100))
    cache.write(ONE, bytes(100))
    cache.write(TWO, bytes(100))
    cache.write(THREE, bytes(1))

    assert not cache.contains(ONE)
    assert cache.contains(TWO)


def test_entry_larger_than_cache_is_not_stored(directory):
    cache = open_cache(directory, max_bytes=100)
    cache.write(ONE, bytes(100))

    assert list(directory.iterdir()) == []


def test_restart_with_lower_limit_evicts_oldest(directory):
    cache = open_cache(directory)
    for age, key in enumerate((ONE, TWO, THREE)):
        cache.write(key, b"code")
        os.utime(entry(directory, key), ns=(0, age))

    smaller = open_cache(directory, max_entries=1)

    assert smaller.read(THREE) == b"code"
    assert not smaller.contains(ONE)
    assert len(list(directory.iterdir())) == 1


def test_write_failure_is_counted_but_not_raised(directory):
    cache = open_cache(directory)
    directory.rmdir()

    cache.write(ONE, b"code")

    assert cache.counts.failed_writes == 1
    assert cache.read(ONE) is None


def test_unrelated_files_are_ignored(directory):
    open_cache(directory)
    note = directory / "note.txt"
    note.write_text("mine")

    open_cache(directory, max_entries=0)

    assert note.read_text() == "mine"


def test_cache_key_depends_on_module_and_stack_size():
    keys = {cache_key(ONE, 1 << 16), cache_key(ONE, 1 << 17), cache_key(TWO, 1 << 16)}

    assert len(keys) == 3
    assert cache_key(ONE, 1 << 16) in keys


def test_mac_key_is_stable_and_unique_per_identity():
    identity, other = Identity(bytes(32)), Identity(b"x" * 32)

    assert mac_key(identity) == mac_key(Identity(bytes(32)))
    assert mac_key(identity) != mac_key(other)
