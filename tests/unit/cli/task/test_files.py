import os
import threading
from pathlib import Path

import pytest

from zerostate.cli.task.files import (
    copy_archived_output,
    parse_file_options,
    readable_by_node,
    variables,
)
from zerostate.errors import ConfigError, OutputError
from zerostate.execution.bundle import pack


def test_files_have_their_own_name_or_another(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("a=b").touch()
    given = ["data/größe und.txt", "a=b", "new/name=a=b", "x="]
    assert parse_file_options(given) == {
        "größe und.txt": str(tmp_path / "data" / "größe und.txt"),
        "a=b": str(tmp_path / "a=b"),
        "new/name": str(tmp_path / "a=b"),
        "x": str(tmp_path),
    }


def test_two_files_with_one_name_are_refused():
    with pytest.raises(ConfigError, match=r"a\.txt is named twice"):
        parse_file_options(["one/a.txt", "two/a.txt"])


def test_a_variable_has_all_that_follows_its_name():
    assert variables(["A=1=2", "B="]) == {"A": "1=2", "B": ""}
    with pytest.raises(ConfigError, match="write NAME=VALUE"):
        variables(["A"])


def test_a_pipe_is_copied_for_the_node(tmp_path):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    writing = threading.Thread(target=pipe.write_bytes, args=(b"through",))
    writing.start()
    with readable_by_node(pipe) as path:
        assert Path(path).read_bytes() == b"through"
    writing.join()
    assert not Path(path).exists()


def test_a_file_is_read_where_it_is(tmp_path):
    with readable_by_node(tmp_path / "file") as path:
        assert path == str(tmp_path / "file")
    with readable_by_node(None) as path:
        assert path is None


def test_kept_output_can_go_to_standard_output(tmp_path, capfdbinary):
    (tmp_path / "output").write_bytes(pack(b"\x00printed", {"a": b"1"}))
    task = {"kept_in": str(tmp_path), "files": {"a": 1}}
    copy_archived_output(task, output=Path("-"), directory=tmp_path / "new")
    assert capfdbinary.readouterr().out == b"\x00printed"
    assert (tmp_path / "new" / "a").read_bytes() == b"1"


def test_output_that_was_not_kept_is_an_error(tmp_path):
    with pytest.raises(OutputError, match="has not kept"):
        copy_archived_output({}, output=tmp_path / "out", directory=None)
    with pytest.raises(OutputError, match="No such file"):
        copy_archived_output(
            {"kept_in": str(tmp_path)}, output=tmp_path / "out", directory=None
        )
