import os
import threading
from pathlib import Path

import pytest

from zerostate.cli.task.files import (
    copy_archived_output,
    parse_file_options,
    shareable_input,
    variables,
)
from zerostate.errors import ConfigError, OutputError
from zerostate.execution.bundle import pack


def test_file_options_default_to_base_name(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("a=b").touch()
    values = ["data/größe und.txt", "a=b", "new/name=a=b"]
    assert parse_file_options(values) == {
        "größe und.txt": tmp_path / "data" / "größe und.txt",
        "a=b": tmp_path / "a=b",
        "new/name": tmp_path / "a=b",
    }


@pytest.mark.parametrize("value", ["", "x="])
def test_empty_path_is_rejected(value):
    with pytest.raises(ConfigError, match="expected"):
        parse_file_options([value])


def test_duplicate_file_names_are_rejected():
    with pytest.raises(ConfigError, match=r"duplicate name a\.txt"):
        parse_file_options(["one/a.txt", "two/a.txt"])


def test_variables_split_at_first_equals_sign():
    assert variables(["A=1=2", "B="]) == {"A": "1=2", "B": ""}
    with pytest.raises(ConfigError, match="expected NAME=VALUE"):
        variables(["A"])


def test_pipe_is_copied_to_temporary_file(tmp_path):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    writing = threading.Thread(target=pipe.write_bytes, args=(b"through",))
    writing.start()
    with shareable_input(pipe) as path:
        assert Path(path).read_bytes() == b"through"
    writing.join()
    assert not Path(path).exists()


def test_regular_file_is_not_copied(tmp_path):
    with shareable_input(tmp_path / "file") as path:
        assert path == str(tmp_path / "file")
    with shareable_input(None) as path:
        assert path is None


def test_archived_output_is_copied_to_stdout(tmp_path, capfdbinary):
    (tmp_path / "output").write_bytes(pack(b"\x00printed", {"a": b"1"}))
    task = {"kept_in": str(tmp_path), "files": {"a": 1}}
    copy_archived_output(task, output=Path("-"), directory=tmp_path / "new")
    assert capfdbinary.readouterr().out == b"\x00printed"
    assert (tmp_path / "new" / "a").read_bytes() == b"1"


def test_missing_archived_output_is_error(tmp_path):
    with pytest.raises(OutputError, match="did not store"):
        copy_archived_output({}, output=tmp_path / "out", directory=None)
    with pytest.raises(OutputError, match="No such file"):
        copy_archived_output(
            {"kept_in": str(tmp_path)}, output=tmp_path / "out", directory=None
        )
