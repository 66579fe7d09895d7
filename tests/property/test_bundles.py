"""Round-trip and canonical encoding properties of bundles."""

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zerostate.errors import BundleError
from zerostate.execution.bundle import MAX_FILES, check_name, pack, unpack

PARTS = st.text("ab-.é", min_size=1, max_size=3).filter(lambda part: part.strip("."))
NAMES = st.lists(PARTS, min_size=1, max_size=3).map("/".join)


def without_clashes(files):
    """Drop files whose name is also a directory of another file."""
    return {
        name: content
        for name, content in files.items()
        if not any(other.startswith(f"{name}/") for other in files)
    }


FILES = st.dictionaries(NAMES, st.binary(max_size=5), max_size=8).map(without_clashes)


@given(st.binary(max_size=9), FILES)
def test_bundle_round_trips(stream, files):
    bundle = unpack(pack(stream, files))

    assert (bundle.stream, dict(bundle.files)) == (stream, files)
    assert list(bundle.files) == sorted(files, key=str.encode)


@given(FILES, st.randoms())
def test_encoding_is_independent_of_file_order(files, random):
    shuffled = list(files.items())
    random.shuffle(shuffled)

    assert pack(b"", dict(shuffled)) == pack(b"", files)


@given(FILES, st.data())
def test_unpack_accepts_only_canonical_encodings(files, data):
    changed = bytearray(pack(b"in", files))
    changed[data.draw(st.integers(0, len(changed) - 1))] = data.draw(
        st.integers(0, 255)
    )
    del changed[data.draw(st.integers(len(changed) - 2, len(changed))) :]

    try:
        bundle = unpack(bytes(changed))
    except BundleError:
        return
    assert pack(bundle.stream, bundle.files) == changed


@pytest.mark.parametrize(
    "name",
    [
        *("", "/a", "a/", "a//b", ".", "a/..", "../a", "a\0", "\ud800"),
        *("a" * 256, "b/" * 64 + "b", "/".join(["c" * 250] * 5)),
    ],
    ids=ascii,
)
def test_invalid_file_name_is_rejected(name):
    with pytest.raises(BundleError, match="file name"):
        check_name(name)
    with pytest.raises(BundleError, match="file name"):
        pack(b"", {name: b""})


@pytest.mark.parametrize(
    "names",
    [
        pytest.param(["b", "a"], id="not sorted"),
        pytest.param(["a", "a"], id="duplicate"),
        pytest.param(["a", "a-", "a/b"], id="a file that is a directory"),
    ],
)
def test_conflicting_file_names_are_rejected(names):
    entries = b"".join(_entry(name) for name in names)

    with pytest.raises(BundleError):
        unpack(struct.pack("<8sII", b"ZSFILES1", len(names), 0) + entries)


def _entry(name):
    return struct.pack("<II", len(name), 0) + name.encode()


def test_too_many_files_are_rejected():
    files = dict.fromkeys(map(str, range(MAX_FILES + 1)), b"")

    with pytest.raises(BundleError, match="maximum 10000"):
        pack(b"", files)


def test_unpack_does_not_copy_contents():
    data = bytearray(pack(b"in", {"a": b"one"}))
    bundle = unpack(data)

    data[-1] = ord("x")

    assert bundle.files["a"] == b"onx"
