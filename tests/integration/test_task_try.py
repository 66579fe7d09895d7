"""``zerostate task try`` with the real sandbox."""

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
"""Echoes its NUL-terminated arguments and its input. Exits with 3 if the input starts with "!"."""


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


FLOOD = """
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
"""Prints one line repeatedly until it hits the output limit."""


@pytest.fixture(scope="module")
def caches(tmp_path_factory):
    return tmp_path_factory.mktemp("caches")


@pytest.fixture(autouse=True)
def _own_cache(caches, monkeypatch):
    """Isolate the tests from the user's module cache."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(caches))


@pytest.fixture
def module(tmp_path):
    path = tmp_path / "Echo it.wasm"
    path.write_bytes(wasmtime.wat2wasm(ECHO))
    return path


@pytest.fixture
def input_file(tmp_path):
    path = tmp_path / "input"
    path.write_bytes(b"\x00\xff\r\n")
    return path


def test_stdout_contains_only_module_output(module, input_file, capsysbinary):
    assert (
        main(["task", "try", str(module), "--input", str(input_file), "--", "-v"]) == 0
    )

    captured = capsysbinary.readouterr()
    assert captured.out == b"echo-it\0-v\0" + input_file.read_bytes()
    usage = dict(line.split(maxsplit=1) for line in captured.err.decode().splitlines())
    assert usage["outcome"] == "ok"
    assert usage["memory"] == "0.1 MiB of 64.0 MiB"
    assert usage["output"] == "15 bytes of 1,048,576"
    assert int(usage["price"].replace(",", "")) > 1000


@pytest.mark.parametrize("options", [[], ["--input", "-"]], ids=["no option", "-"])
def test_input_is_read_from_stdin(module, options, capsysbinary, monkeypatch):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"piped")))

    assert main(["task", "try", str(module), *options]) == 0

    assert capsysbinary.readouterr().out == b"echo-it\0piped"


def test_module_failure_is_reported_as_json(module, tmp_path, capsys):
    (tmp_path / "input").write_text("!")
    (tmp_path / "fields.json").write_text(
        '{"args": ["x"], "price": {"base": 7, "per_gigafuel": 0, "max_total": 9,'
        ' "on_failure": {"exit_code": "base"}}}'
    )
    files = ["--input", "input", "--manifest", "fields.json"]
    options = [str(tmp_path / item) if "--" not in item else item for item in files]

    assert main(["task", "try", str(module), *options, "--json"]) == 1

    document = json.loads(capsys.readouterr().out)
    assert (document["outcome"], document["exit_code"]) == ("exit_code", 3)
    assert document["error"]["code"] == "exit_code"
    assert document["price"] == 7
    assert 0 < document["run_time_ns"] < document["wall_time_ns"]


def test_output_option_writes_file(module, input_file, tmp_path, capsysbinary):
    target = tmp_path / "output"
    options = ["--input", str(input_file), "--output", str(target)]

    assert main(["task", "try", str(module), *options]) == 0

    assert target.read_bytes() == b"echo-it\0" + input_file.read_bytes()
    assert capsysbinary.readouterr().out == b""


def test_input_and_output_files(input_file, tmp_path, capsysbinary):
    module, target = tmp_path / "rename.wasm", tmp_path / "made"
    module.write_bytes(wasmtime.wat2wasm(RENAME))
    options = ["--input", str(input_file), "--output-dir", str(target)]

    assert (
        main(["task", "try", str(module), *options, "--file", f"before={input_file}"])
        == 0
    )

    assert capsysbinary.readouterr().out == b""
    assert {item.name: item.read_bytes() for item in target.iterdir()} == {
        "after": input_file.read_bytes()
    }
    assert main(["task", "try", str(module), "--input", str(input_file)]) == 1


def test_unsupported_capability_is_rejected(module, input_file, tmp_path, capsys):
    fields = tmp_path / "fields.json"
    fields.write_text('{"capabilities": ["gpu"]}')
    options = ["--input", str(input_file), "--manifest", str(fields)]

    assert main(["task", "try", str(module), *options]) == 2

    assert "does not offer 'gpu'" in capsys.readouterr().err


def test_invalid_module_prints_no_usage_report(input_file, capsys):
    assert main(["task", "try", str(input_file), "--input", str(input_file)]) == 2

    captured = capsys.readouterr().err.splitlines()
    assert [line.split(":")[0] for line in captured] == ["error", "hint"]


def test_output_before_failure_is_printed(tmp_path, capsys):
    module = tmp_path / "prints.wasm"
    module.write_bytes(PRINTS_AND_TRAPS)

    assert main(["task", "try", str(module), "--input", str(module)]) == 1

    captured = capsys.readouterr()
    assert captured.out == "half"
    assert captured.err.startswith("panic\noutcome")


def test_long_output_of_failed_module_is_truncated_to_tail(
    input_file, tmp_path, capsysbinary
):
    module = tmp_path / "again.wasm"
    module.write_bytes(wasmtime.wat2wasm(FLOOD))

    assert main(["task", "try", str(module), "--input", str(input_file)]) == 1

    stdout = capsysbinary.readouterr().out
    assert len(stdout) <= MAX_SHOWN_BYTES
    assert stdout.startswith(b"again\nagain\n")


def test_output_of_failed_module_is_written_to_file(tmp_path):
    module, target = tmp_path / "prints.wasm", tmp_path / "output"
    module.write_bytes(PRINTS_AND_TRAPS)
    options = ["--input", str(module), "--output", str(target)]

    assert main(["task", "try", str(module), *options]) == 1

    assert target.read_bytes() == b"half"


def test_compiled_module_is_cached(
    module, input_file, tmp_path, monkeypatch, capsysbinary
):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    args = ["task", "try", str(module), "--input", str(input_file)]
    assert main(args) == 0
    (cached,) = (tmp_path / "zerostate" / "modules").glob("*.native")
    written = cached.stat()
    assert main(args) == 0
    assert cached.stat().st_ino == written.st_ino

    # An unusable cache directory only disables caching.
    monkeypatch.setenv("XDG_CACHE_HOME", str(input_file))
    assert main(args) == 0


def test_fuel_is_unknown_after_trap(tmp_path, capsys):
    module = tmp_path / "prints.wasm"
    module.write_bytes(PRINTS_AND_TRAPS)
    main(["task", "try", str(module), "--input", str(module)])
    assert "fuel     unknown after a trap" in capsys.readouterr().err


def test_output_limit_is_not_reported_as_fuel_exhaustion(
    module, input_file, tmp_path, capsys
):
    fields = tmp_path / "fields.json"
    fields.write_text('{"limits": {"output_bytes": 1}}')

    main(
        [
            "task",
            "try",
            str(module),
            "--input",
            str(input_file),
            "--manifest",
            str(fields),
        ]
    )

    errors = capsys.readouterr().err
    assert "fuel     unknown after output_limit" in errors
    assert "output   more than 1 bytes" in errors


def test_timeout_of_a_killed_worker_reports_no_limit_as_usage(tmp_path, capsys):
    module = tmp_path / "loop.wasm"
    module.write_bytes(
        wasmtime.wat2wasm(
            '(module (memory (export "memory") 1) (func (export "_start") (loop (br 0))))'
        )
    )
    limits = ["--fuel", "500G", "--time", "0.1s"]

    main(["task", "try", str(module), "--input", str(module), *limits])

    errors = capsys.readouterr().err
    assert "memory   unknown; at most 64.0 MiB" in errors
    assert "output   unknown; at most 1,048,576 bytes" in errors
    assert errors.endswith("hint: check for an infinite loop\n")
