"""The demo's default input, and copying of streams for the requester."""

import asyncio
import os
import socket
import stat
import subprocess
import sys

import pytest

from zerostate.cli.demo.inputs import MAX_COPY_BYTES, default_input, shareable_path
from zerostate.errors import InputFileError


def test_default_input_is_project_readme(tmp_path):
    readme = default_input(tmp_path, cwd=tmp_path)

    assert readme.read_bytes().startswith(b"# ZeroState")


def test_default_input_ignores_other_projects_readme(tmp_path):
    (tmp_path / "README.md").write_text("# theirs")

    assert default_input(tmp_path, cwd=tmp_path) != tmp_path / "README.md"


@pytest.fixture
def copied(tmp_path):
    def copy(path, **options):
        return asyncio.run(shareable_path(path, tmp_path / "copy", **options))

    return copy


@pytest.fixture
def pipe():
    reader, writer = os.pipe()
    ends = [os.fdopen(reader, "rb"), os.fdopen(writer, "wb", buffering=0)]
    yield ends
    for end in ends:
        end.close()


@pytest.mark.parametrize("kind", ["file", "folder", "missing", "socket"])
def test_non_stream_path_is_returned_absolute(kind, copied, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    path = tmp_path / kind
    with socket.socket(socket.AF_UNIX) as listener:
        if kind == "file":
            path.write_text("x")
        elif kind == "folder":
            path.mkdir()
        elif kind == "socket":
            listener.bind(kind)

        assert copied(path.relative_to(tmp_path)) == path

    assert not (tmp_path / "copy").exists()


@pytest.mark.parametrize(
    "folder",
    ["/dev/fd", "/proc/self/fd", "/proc/PID/fd"],
)
def test_descriptor_path_is_copied(folder, copied, pipe, tmp_path):
    reader, writer = pipe
    writer.write(b"from a command")
    writer.close()

    ours = type(tmp_path)(folder.replace("PID", str(os.getpid())))
    path = copied(ours / str(reader.fileno()))

    assert path == tmp_path / "copy"
    assert path.read_bytes() == b"from a command"


def test_symlink_to_descriptor_is_copied(copied, pipe, tmp_path):
    reader, writer = pipe
    writer.write(b"x")
    writer.close()
    (tmp_path / "link").symlink_to(f"/dev/fd/{reader.fileno()}")

    assert copied(tmp_path / "link").read_bytes() == b"x"


@pytest.mark.parametrize("how", ["< {file}", "<<END\nsome text\nEND"])
def test_redirected_stdin_is_copied(how, tmp_path):
    file = tmp_path / "file"
    file.write_text("some text\n")
    script = """
import asyncio, sys
from pathlib import Path
from zerostate.cli.demo.inputs import shareable_path
print(asyncio.run(shareable_path(Path("/dev/stdin"), Path(sys.argv[1]))))
"""
    line = f'"$0" -c "$1" "$2" {how.format(file=file)}'

    done = subprocess.run(
        ["sh", "-c", line, sys.executable, script, str(tmp_path / "copy")],
        capture_output=True,
        text=True,
        check=True,
    )

    assert done.stdout.strip() == str(tmp_path / "copy")
    assert (tmp_path / "copy").read_text() == "some text\n"


def test_socket_descriptor_is_copied(copied, tmp_path):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.sendall(b"hello")
        theirs.shutdown(socket.SHUT_WR)

        assert (
            copied(type(tmp_path)(f"/dev/fd/{ours.fileno()}")).read_bytes() == b"hello"
        )


def test_fifo_is_copied_once_writer_connects(copied, tmp_path):
    path = tmp_path / "pipe"
    os.mkfifo(path)
    with subprocess.Popen(["sh", "-c", f"echo late >{path}"]):
        copy = copied(path)

    assert copy.read_text() == "late\n"
    assert stat.S_ISREG(copy.stat().st_mode)


def test_idle_fifo_times_out(copied, tmp_path):
    path = tmp_path / "pipe"
    os.mkfifo(path)

    with pytest.raises(InputFileError, match=r"pipe: no data received for 0\.05 s"):
        copied(path, idle_timeout_s=0.05)


def test_endless_device_is_copied_up_to_limit(copied, tmp_path):
    copy = copied(type(tmp_path)("/dev/zero"))

    assert copy.stat().st_size == MAX_COPY_BYTES


def test_closed_descriptor_is_rejected(copied, tmp_path):
    with pytest.raises(InputFileError, match="/dev/fd/9999: Bad file descriptor"):
        copied(type(tmp_path)("/dev/fd/9999"))
