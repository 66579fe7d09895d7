"""Modules that write ``half`` to standard output and ``panic`` to standard error."""

from wasmtime import wat2wasm

_TEXT = """(module
  (import "wasi_snapshot_preview1" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\10\\00\\00\\00\\04\\00\\00\\00\\14\\00\\00\\00\\05\\00\\00\\00")
  (data (i32.const 16) "halfpanic")
  (func $print
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 64)))
    (drop (call $write (i32.const 2) (i32.const 8) (i32.const 1) (i32.const 64))))
  %s)"""


def writing_stderr(*writes, ending=""):
    """Return a module that writes each text to standard error; a number runs a loop."""
    data, steps = b"", []
    for write in writes:
        if isinstance(write, int):
            steps.append(f"(call $spin (i32.const {write}))")
        else:
            text = write.encode()
            steps.append(
                f"(call $say (i32.const {16 + len(data)}) (i32.const {len(text)}))"
            )
            data += text
    escaped = "".join(f"\\{byte:02x}" for byte in data)
    return bytes(
        wat2wasm(f"""(module
  (import "wasi_snapshot_preview1" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 2)
  (data (i32.const 16) "{escaped}")
  (func $say (param i32 i32)
    (i32.store (i32.const 0) (local.get 0))
    (i32.store (i32.const 4) (local.get 1))
    (drop (call $write (i32.const 2) (i32.const 0) (i32.const 1) (i32.const 8))))
  (func $spin (param i32)
    (loop $next
      (i32.store (i32.const 12) (local.get 0))
      (br_if $next (local.tee 0 (i32.sub (local.get 0) (i32.const 1))))))
  (func (export "_start") {" ".join(steps)} {ending}))""")
    )


def _module(functions):
    return bytes(wat2wasm(_TEXT % functions))


PRINTS = _module('(func (export "_start") (call $print))')
PRINTS_AND_TRAPS = _module('(func (export "_start") (call $print) unreachable)')
TRAPS_BEFORE_ITS_START = _module(
    '(func (export "_start")) (func $f (call $print) unreachable) (start $f)'
)
PRINTS_AND_LOOPS = _module(
    '(func (export "_start") (call $print)'
    " (loop $next (i32.store (i32.const 128) (i32.const 1)) (br $next)))"
)
