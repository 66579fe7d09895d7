"""``zerostate task try``: a module in the real sandbox, from files to what is shown."""

import io
import json
import sys

import pytest
import wasmtime

from kit.node.printing_modules import PRINTS_AND_TRAPS
from zerostate.cli.main import main
from zerostate.execution.captured_output import MAX_SHOWN_BYTES

ECHO = """
(module
  (import "wasi_snapshot_preview1" "args_sizes_get"
    (func $args_sizes (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "args_get"
    (func $args (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read"
    (func $read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (drop (call $args_sizes (i32.const 0) (i32.const 4)))
    (drop (call $args (i32.const 16) (i32.const 1024)))
    (i32.store (i32.const 8) (i32.const 1024))
    (i32.store (i32.const 12) (i32.load (i32.const 4)))
    (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 0)))
    (i32.store (i32.const 12) (i32.const 1024))
    (drop (call $read (i32.const 0) (i32.const 8) (i32.const 1) (i32.const 12)))
    (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 0)))
    (if (i32.eq (i32.load8_u (i32.const 1024)) (i32.const 33))
      (then (call $exit (i32.const 3))))))
"""
"""Writes its arguments, each with a zero byte after it, and its input. Exits with 3 if
that begins with an exclamation mark."""


RENAME = """
(module
  (import "wasi_snapshot_preview1" "path_rename"
    (func $rename (param i32 i32 i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "beforeafter")
  (func (export "_start")
    (call $exit (call $rename
      (i32.const 3) (i32.const 0) (i32.const 6)
      (i32.const 3) (i32.const 6) (i32.const 5)))))
"""
"""Renames the file ``before`` to ``after``."""


AGAIN = """
(module
  (import "wasi_snapshot_preview1" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\10\\00\\00\\00\\06\\00\\00\\00")
  (data (i32.const 16) "again\\n")
  (func (export "_start")
    (loop $forever
      (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 32)))
      (br $forever))))
"""
"""Prints the same line until it has printed too much."""


@pytest.fixture(scope="module")
def caches(tmp_path_factory):
    return tmp_path_factory.mktemp("caches")


@pytest.fixture(autouse=True)
def _own_cache(caches, monkeypatch):
    """Leave the user's own compiled modules alone."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(caches))


@pytest.fixture
def module(tmp_path):
    path = tmp_path / "Echo it.wasm"
    path.write_bytes(wasmtime.wat2wasm(ECHO))
    return path


@pytest.fixture
def given(tmp_path):
    path = tmp_path / "input"
    path.write_bytes(b"\x00\xff\r\n")
    return path


def test_standard_output_gets_the_output_alone(module, given, capsysbinary):
    assert main(["task", "try", str(module), "--input", str(given), "--", "-v"]) == 0

    told = capsysbinary.readouterr()
    assert told.out == b"echo-it\0-v\0" + given.read_bytes()
    facts = dict(line.split(maxsplit=1) for line in told.err.decode().splitlines())
    assert facts["outcome"] == "ok"
    assert facts["memory"] == "0.1 MiB of 64.0 MiB"
    assert facts["output"] == "15 bytes of 1,048,576"
    assert int(facts["price"].replace(",", "")) > 1000


@pytest.mark.parametrize("options", [[], ["--input", "-"]], ids=["no option", "-"])
def test_the_input_may_come_from_standard_input(
    module, options, capsysbinary, monkeypatch
):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"piped")))

    assert main(["task", "try", str(module), *options]) == 0

    assert capsysbinary.readouterr().out == b"echo-it\0piped"


def test_a_failed_module_is_told_as_json_too(module, tmp_path, capsys):
    (tmp_path / "input").write_text("!")
    (tmp_path / "fields.json").write_text(
        '{"args": ["x"], "price": {"base": 7, "per_gigafuel": 0, "max_total": 9,'
        ' "on_failure": {"exit_code": "base"}}}'
    )
    files = ["--input", "input", "--manifest", "fields.json"]
    named = [str(tmp_path / each) if "--" not in each else each for each in files]

    assert main(["task", "try", str(module), *named, "--json"]) == 1

    found = json.loads(capsys.readouterr().out)
    assert (found["outcome"], found["exit_code"]) == ("exit_code", 3)
    assert found["error"]["code"] == "exit_code"
    assert found["price"] == 7
    assert 0 < found["run_time_ns"] < found["wall_time_ns"]


def test_the_output_can_go_to_a_file(module, given, tmp_path, capsysbinary):
    target = tmp_path / "output"
    named = ["--input", str(given), "--output", str(target)]

    assert main(["task", "try", str(module), *named]) == 0

    assert target.read_bytes() == b"echo-it\0" + given.read_bytes()
    assert capsysbinary.readouterr().out == b""


def test_files_go_in_and_come_out(given, tmp_path, capsysbinary):
    module, target = tmp_path / "rename.wasm", tmp_path / "made"
    module.write_bytes(wasmtime.wat2wasm(RENAME))
    named = ["--input", str(given), "--output-dir", str(target)]

    assert main(["task", "try", str(module), *named, "--file", f"before={given}"]) == 0

    assert capsysbinary.readouterr().out == b""
    assert {each.name: each.read_bytes() for each in target.iterdir()} == {
        "after": given.read_bytes()
    }
    assert main(["task", "try", str(module), "--input", str(given)]) == 1


def test_what_an_executor_would_refuse_is_refused(module, given, tmp_path, capsys):
    fields = tmp_path / "fields.json"
    fields.write_text('{"capabilities": ["gpu"]}')
    named = ["--input", str(given), "--manifest", str(fields)]

    assert main(["task", "try", str(module), *named]) == 2

    assert "does not offer 'gpu'" in capsys.readouterr().err


def test_a_file_that_is_no_module_has_used_nothing(given, capsys):
    assert main(["task", "try", str(given), "--input", str(given)]) == 2

    told = capsys.readouterr().err.splitlines()
    assert [line.split(":")[0] for line in told] == ["error", "hint"]


def test_what_a_module_printed_before_it_failed_is_shown(tmp_path, capsys):
    module = tmp_path / "prints.wasm"
    module.write_bytes(PRINTS_AND_TRAPS)

    assert main(["task", "try", str(module), "--input", str(module)]) == 1

    told = capsys.readouterr()
    assert told.out == "half"
    assert told.err.startswith("panic\noutcome")


def test_of_much_that_a_failed_module_had_put_out_the_end_is_shown(
    given, tmp_path, capsysbinary
):
    module = tmp_path / "again.wasm"
    module.write_bytes(wasmtime.wat2wasm(AGAIN))

    assert main(["task", "try", str(module), "--input", str(given)]) == 1

    shown = capsysbinary.readouterr().out
    assert len(shown) <= MAX_SHOWN_BYTES
    assert shown.startswith(b"again\nagain\n")


def test_what_a_failed_module_had_put_out_can_go_to_a_file(tmp_path):
    module, target = tmp_path / "prints.wasm", tmp_path / "output"
    module.write_bytes(PRINTS_AND_TRAPS)
    named = ["--input", str(module), "--output", str(target)]

    assert main(["task", "try", str(module), *named]) == 1

    assert target.read_bytes() == b"half"


def test_a_module_is_compiled_once(module, given, tmp_path, monkeypatch, capsysbinary):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    words = ["task", "try", str(module), "--input", str(given)]
    assert main(words) == 0
    (kept,) = (tmp_path / "zerostate" / "modules").glob("*.native")
    written = kept.stat()
    assert main(words) == 0
    assert kept.stat().st_ino == written.st_ino

    # Without a place for it, it is compiled each time.
    monkeypatch.setenv("XDG_CACHE_HOME", str(given))
    assert main(words) == 0


def test_after_a_trap_the_fuel_is_not_known(tmp_path, capsys):
    module = tmp_path / "prints.wasm"
    module.write_bytes(PRINTS_AND_TRAPS)
    main(["task", "try", str(module), "--input", str(module)])
    assert "fuel     unknown after a trap" in capsys.readouterr().err


def test_too_much_output_is_not_shown_as_used_up_fuel(module, given, tmp_path, capsys):
    fields = tmp_path / "fields.json"
    fields.write_text('{"limits": {"output_bytes": 1}}')

    main(["task", "try", str(module), "--input", str(given), "--manifest", str(fields)])

    errors = capsys.readouterr().err
    assert "fuel     unknown after output_limit" in errors
    assert "output   more than 1 bytes" in errors
