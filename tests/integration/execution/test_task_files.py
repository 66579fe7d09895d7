"""Tasks with files, whose input and output are bundles."""

import dataclasses
import hashlib

import pytest

from zerostate.errors import ManifestError
from zerostate.evidence.receipt import open_receipt
from zerostate.execution.bundle import pack, unpack
from zerostate.execution.manifest import Manifest

# Copies the first 16 bytes of the file "in" to "out/new", and prints "ok".
COPIES = """(module
  (import "wasi_snapshot_preview1" "path_open" (func $open
    (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "path_create_directory" (func $make
    (param i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $read
    (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write
    (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\40\\00\\00\\00\\10\\00\\00\\00\\30\\00\\00\\00\\02\\00\\00\\00")
  (data (i32.const 32) "inout/new")
  (data (i32.const 48) "ok")
  (func $must (param i32) (if (local.get 0) (then unreachable)))
  (func (export "_start")
    (call $must (call $open (i32.const 3) (i32.const 0) (i32.const 32) (i32.const 2)
      (i32.const 0) (i64.const 2) (i64.const 0) (i32.const 0) (i32.const 16)))
    (call $must (call $read (i32.load (i32.const 16)) (i32.const 0) (i32.const 1)
      (i32.const 4)))
    (call $must (call $make (i32.const 3) (i32.const 34) (i32.const 3)))
    (call $must (call $open (i32.const 3) (i32.const 0) (i32.const 34) (i32.const 7)
      (i32.const 1) (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 16)))
    (call $must (call $write (i32.load (i32.const 16)) (i32.const 0) (i32.const 1)
      (i32.const 20)))
    (call $must (call $write (i32.const 1) (i32.const 8) (i32.const 1)
      (i32.const 20)))))"""


def with_files(order):
    manifest = Manifest.parse(order.manifest).model_copy(update={"files": True})
    return dataclasses.replace(order, manifest=manifest.canonical_bytes())


async def test_task_reads_and_writes_files(bench, runner):
    bundle = pack(b"", {"in": b"sixteen bytes it", "other": b"x"})

    done = await runner.execute(with_files(bench.order(COPIES, stdin=bundle)))

    assert done.output == pack(b"ok", {"out/new": b"sixteen bytes it"})
    assert done.usage.output_bytes == 18
    receipt = open_receipt(done.receipt)
    assert receipt.input_sha256 == hashlib.sha256(bundle).hexdigest()
    assert receipt.output_sha256 == hashlib.sha256(done.output).hexdigest()


async def test_c_program_modifies_files_deterministically(bench, runner):
    lines = [f"{number * 7919 % 1000}" for number in range(1000)]
    bundle = pack(
        b"", {"many": "\n".join(lines).encode(), "d/a": b"2\n1", "one": b"1\n"}
    )
    order = with_files(bench.order("sort_lines", stdin=bundle))

    first, second = [await runner.execute(order) for _ in range(2)]

    assert first.output == second.output
    assert first.usage.fuel_used == second.usage.fuel_used
    output = unpack(first.output)
    assert output.stream == b"many 1000\none 1\n"
    assert {name: bytes(content) for name, content in output.files.items()} == {
        "many": "".join(f"{line}\n" for line in sorted(lines)).encode(),
        "one": b"1\n",
    }


async def test_input_that_is_not_a_bundle_is_rejected(bench, runner):
    with pytest.raises(ManifestError, match=r"input: .* requires a bundle"):
        await runner.execute(with_files(bench.order(COPIES, stdin=b"text")))


async def test_large_output_is_returned_completely(bench, runner):
    # Grows a file to 40 MiB without writing it.
    grows = """(module
      (import "wasi_snapshot_preview1" "path_open" (func $open
        (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "fd_filestat_set_size" (func $resize
        (param i32 i64) (result i32)))
      (memory (export "memory") 1)
      (data (i32.const 0) "large")
      (func (export "_start")
        (drop (call $open (i32.const 3) (i32.const 0) (i32.const 0) (i32.const 5)
          (i32.const 1) (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 16)))
        (drop (call $resize (i32.load (i32.const 16)) (i64.const 41943040)))))"""
    order = bench.order(grows, stdin=pack(b""), output_bytes=64 << 20)

    done = await runner.execute(with_files(order))

    assert unpack(done.output).files["large"].nbytes == 40 << 20
