"""The WASI host functions, called as a guest would call them."""

import struct

import pytest

from kit.execution.system_calls import (
    APPEND,
    CREATE,
    DATA_AT,
    PAGE_BYTES,
    PAGES,
    READ,
    RESULT_AT,
    ROOT,
    TRUNCATE,
    WRITE,
    ErrnoError,
    SystemCalls,
)
from zerostate.execution._wasmtime.clock import FIRST_UNIX_NS, STEP_NS
from zerostate.execution._wasmtime.disk import OutputFullError
from zerostate.execution.bundle import MAX_FILES, pack, unpack

BADF, EXIST, FAULT, INVAL, ISDIR, NAMETOOLONG = 8, 20, 21, 28, 31, 37
NOENT, NOSPC, NOTDIR, NOTSUP, SPIPE = 44, 51, 54, 58, 70
STDIN, STDOUT, STDERR = 0, 1, 2
END = PAGES * PAGE_BYTES


@pytest.fixture
def system():
    """A factory for runs that are closed after the test."""
    started = []

    def start(data=b"", files=None, **settings):
        bundle = data if files is None else pack(data, files)
        calls = SystemCalls(bundle, has_files=files is not None, **settings)
        started.append(calls)
        return calls

    yield start
    for calls in started:
        calls.close()


def errno_of(call, *arguments, **options):
    with pytest.raises(ErrnoError) as caught:
        call(*arguments, **options)
    return caught.value.errno


def test_streams_support_scatter_gather_io(system):
    calls = system(b"input")

    assert [calls.read(STDIN, 3, split=1), calls.read(STDIN, 9, split=2)] == [
        b"inp",
        b"ut",
    ]
    assert calls.read(STDIN, 9) == b""
    assert [calls.write(STDOUT, data, split=1) for data in (b"ab", b"cde")] == [2, 3]
    assert calls.run.output == b"abcde"


def test_output_can_reach_limit_exactly(system):
    calls = system(output_bytes=10_000)

    for _ in range(10):
        calls.write(STDOUT, b"x" * 1000)
    calls.write(STDOUT, b"")

    assert calls.run.measure().output_bytes == 10_000
    with pytest.raises(OutputFullError):
        calls.write(STDOUT, b"y")
    assert calls.run.output == b"x" * 10_000


def test_files_share_output_quota_and_truncation_frees_it(system):
    calls = system(files={"big": b"i" * 50}, output_bytes=100)
    calls.write(STDOUT, b"o" * 40)
    fd = calls.open("new", CREATE, rights=WRITE)
    calls.write(fd, b"n" * 60)
    calls.seek(fd, 0)
    calls.write(fd, b"N" * 60)

    # Modifying one byte of an input file charges the entire file to the quota.
    big = calls.open("big", rights=WRITE)
    with pytest.raises(OutputFullError):
        calls.write(big, b"I")

    calls.call("fd_filestat_set_size", fd, 10)
    calls.write(big, b"I")
    assert calls.run.measure().output_bytes == 100
    files = unpack(calls.run.output).files
    assert {name: bytes(content) for name, content in files.items()} == {
        "big": b"I" + b"i" * 49,
        "new": b"N" * 10,
    }


def test_unlinked_file_counts_until_closed(system):
    calls = system(files={}, output_bytes=100)
    fd = calls.open("a", CREATE, rights=READ | WRITE)
    calls.write(fd, b"a" * 100)
    calls.call("path_unlink_file", ROOT, *calls.path("a"))

    assert calls.read(fd, 5, at=0) == b"aaaaa"
    assert calls.run.measure().output_bytes == 100
    calls.call("fd_close", fd)
    assert calls.run.measure().output_bytes == 0
    assert dict(unpack(calls.run.output).files) == {}


def test_write_past_eof_fills_gap_with_zeros(system):
    calls = system(files={})
    fd = calls.open("a", CREATE, rights=READ | WRITE)
    calls.write(fd, b"secret" * 100)
    calls.call("fd_filestat_set_size", fd, 0)

    calls.write(fd, b"end", at=50)

    assert calls.read(fd, 100, at=0) == bytes(50) + b"end"


def test_append_ignores_position(system):
    calls = system(files={"log": b"1"})
    fd = calls.open("log", rights=READ | WRITE, flags=APPEND)

    calls.write(fd, b"2")
    calls.seek(fd, 0)
    calls.write(fd, b"3")

    assert calls.read(fd, 9, at=0) == b"123"
    calls.call("fd_fdstat_set_flags", fd, 0)
    calls.seek(fd, 0)
    calls.write(fd, b"x")
    assert calls.read(fd, 9, at=0) == b"x23"


@pytest.mark.parametrize("name", ["fd_read", "fd_write"])
@pytest.mark.parametrize(
    ("buffers", "errno"),
    [((END - 4, 1, 0), FAULT), ((0, 1, END - 3), FAULT), ((0, 1025, 0), INVAL)],
    ids=["buffers", "result", "too many"],
)
def test_pointers_are_bounds_checked(system, name, buffers, errno):
    assert system().raw(name, name == "fd_write", *buffers) == errno


def test_out_of_bounds_buffer_fails_before_any_write(system):
    calls = system()
    calls.memory.write(0, struct.pack("<IIII", DATA_AT, 1, END - 1, 2))

    assert calls.raw("fd_write", STDOUT, 0, 2, RESULT_AT) == FAULT
    assert calls.run.output == b""


def test_descriptor_rejects_unsupported_operations(system):
    calls = system(files={"a": b"a"})
    to_write = calls.open("a", rights=WRITE)
    to_read = calls.open("a", rights=READ)

    assert errno_of(calls.read, to_write, 1) == BADF
    assert errno_of(calls.write, to_read, b"x") == BADF
    assert errno_of(calls.read, STDOUT, 1) == BADF
    assert errno_of(calls.read, ROOT, 1) == ISDIR
    assert errno_of(calls.read, 99, 1) == BADF
    assert errno_of(calls.read, STDIN, 1, at=0) == SPIPE
    assert errno_of(calls.write, STDOUT, b"x", at=0) == SPIPE
    assert errno_of(calls.seek, STDIN, 0) == SPIPE
    assert errno_of(calls.seek, to_read, -1) == INVAL
    assert errno_of(calls.seek, to_read, 0, 3) == INVAL


def test_seek_and_tell_allow_positions_past_eof(system):
    calls = system(files={"a": b"abc"})
    fd = calls.open("a", rights=READ | WRITE)

    assert calls.seek(fd, -1, 2) == 2
    assert calls.seek(fd, 2**40, 1) == 2**40 + 2
    calls.call("fd_tell", fd, RESULT_AT)
    assert calls.result("<Q") == (2**40 + 2,)
    assert calls.read(fd, 5) == b""
    with pytest.raises(OutputFullError):
        calls.write(fd, b"x")


def test_fd_renumber_redirects_stdout(system):
    calls = system(files={})
    calls.write(STDOUT, b"before")
    log = calls.open("log", CREATE, rights=WRITE)

    calls.call("fd_renumber", log, STDOUT)
    calls.write(STDOUT, b"after")

    output = unpack(calls.run.output)
    assert (output.stream, dict(output.files)) == (b"before", {"log": b"after"})
    assert errno_of(calls.write, log, b"x") == BADF


def test_readdir_is_sorted_and_stable_during_unlinks(system):
    names = [f"{number:03}" for number in range(50)]
    calls = system(files={f"d/{name}": b"" for name in reversed(names)})
    directory, seen = calls.open("d"), []

    for cookie in range(52):
        calls.call("fd_readdir", directory, DATA_AT, 27, cookie, RESULT_AT)
        length = struct.unpack("<QQIB", calls.memory.read(DATA_AT, 21))[2]
        seen.append(calls.memory.read(DATA_AT + 24, length).decode())
        if cookie > 1:
            calls.call("path_unlink_file", directory, *calls.path(seen[-1]))

    assert seen == [".", "..", *names]
    assert calls.names(directory) == [(".", 3), ("..", 3)]


def test_write_updates_modification_time(system):
    calls = system(files={"a": b"a"})
    first_ns = calls.stat("a")[2]
    calls.call("clock_time_get", 0, 0, RESULT_AT)
    (now_ns,) = calls.result("<Q")

    calls.write(calls.open("a", rights=WRITE), b"b")

    assert (first_ns, now_ns) == (FIRST_UNIX_NS, FIRST_UNIX_NS + STEP_NS)
    assert calls.stat("a") == (4, 1, now_ns)
    calls.call("path_filestat_set_times", ROOT, 0, *calls.path("a"), 0, 5, 4)
    assert calls.stat("a") == (4, 1, 5)


def test_root_is_preopened_and_cannot_be_escaped(system):
    calls = system(files={"a": b"in"})

    calls.call("fd_prestat_get", ROOT, RESULT_AT)
    assert calls.result("<II") == (0, 1)
    calls.call("fd_prestat_dir_name", ROOT, DATA_AT, 1)
    assert calls.memory.read(DATA_AT, 1) == b"/"
    assert calls.raw("fd_prestat_get", ROOT + 1, RESULT_AT) == BADF
    for path in ("a", "/a", "../a", "/../../a", "./a"):
        assert calls.read(calls.open(path), 9) == b"in"


@pytest.mark.parametrize(
    ("path", "how", "errno"),
    [
        ("", 0, NOENT),
        ("no", 0, NOENT),
        ("no/no", CREATE, NOENT),
        ("a/b", CREATE, NOTDIR),
        ("a/", 0, NOTDIR),
        ("d", TRUNCATE, ISDIR),
        ("x" * 256, CREATE, NAMETOOLONG),
        ("d/" * 64 + "x", CREATE, NOENT),
    ],
)
def test_path_open_returns_errno_for_invalid_path(system, path, how, errno):
    calls = system(files={"a": b"", "d/a": b""})

    assert errno_of(calls.open, path, how) == errno


def test_links_are_unsupported(system):
    calls = system(files={"a": b""})
    old, new = calls.path("a"), calls.path("b", 4096)

    assert calls.raw("path_link", ROOT, 0, *old, ROOT, *new) == NOTSUP
    assert calls.raw("path_symlink", *old, ROOT, *new) == NOTSUP
    assert calls.raw("path_readlink", ROOT, *old, DATA_AT, 9, RESULT_AT) == INVAL


def test_file_count_is_limited(system):
    calls = system(files=dict.fromkeys(map(str, range(MAX_FILES)), b""))

    assert errno_of(calls.open, "one more", CREATE) == NOSPC
    calls.call("path_unlink_file", ROOT, *calls.path("0"))
    calls.open("one more", CREATE)


def test_task_without_files_has_no_preopen(system):
    assert errno_of(system().open, "a", CREATE) == BADF


def test_args_and_environ_use_c_layout(system):
    calls = system(arguments=["wc", "ä"], environment={"B": "2", "A": "1=1"})

    calls.call("environ_sizes_get", RESULT_AT, RESULT_AT + 4)
    assert calls.result("<II") == (2, 10)
    calls.call("environ_get", RESULT_AT, DATA_AT)
    assert calls.result("<II") == (DATA_AT, DATA_AT + 6)
    assert calls.memory.read(DATA_AT, 10) == b"A=1=1\0B=2\0"
    calls.call("args_get", RESULT_AT, DATA_AT)
    assert calls.memory.read(DATA_AT, 6) == "wc\0ä\0".encode()
    assert calls.raw("args_get", RESULT_AT, END - 5) == FAULT


def test_random_get_is_determined_by_seed(system):
    def drawn(seed):
        calls, chunks = system(seed=seed), []
        for count in (16, 3, 0, 8):
            calls.call("random_get", DATA_AT, count)
            chunks.append(calls.memory.read(DATA_AT, count))
        return chunks

    first = drawn(b"1" * 32)

    assert first == drawn(b"1" * 32)
    assert first != drawn(b"2" * 32)
    assert len(set(b"".join(first))) > 20
    assert system().raw("random_get", END - 1, 2) == FAULT


def test_only_four_clock_ids_are_valid(system):
    calls = system()

    assert [
        calls.raw("clock_time_get", clock_id, 0, RESULT_AT) for clock_id in range(5)
    ] == [
        *(0,) * 4,
        INVAL,
    ]
    assert calls.raw("clock_res_get", 9, RESULT_AT) == INVAL
