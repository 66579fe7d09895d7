"""A harness that calls a task's WASI host functions from Python."""

import atexit
import struct

from wasmtime import wat2wasm

from zerostate.execution._wasmtime.engine import CompiledModule, compile_module
from zerostate.execution._wasmtime.guest import RunInputs
from zerostate.execution._wasmtime.linking import SIGNATURES, WASI
from zerostate.execution._wasmtime.run import Run, RunLimits

STACK_BYTES = 64 << 10
TYPES = {"i": "i32", "I": "i64"}
IN_THE_SANDBOX = {
    "args_get": "ii",
    "args_sizes_get": "ii",
    "clock_res_get": "ii",
    "clock_time_get": "iIi",
    "environ_get": "ii",
    "environ_sizes_get": "ii",
    "fd_pread": "iiiIi",
    "fd_pwrite": "iiiIi",
    "fd_read": "iiii",
    "fd_seek": "iIii",
    "fd_tell": "ii",
    "fd_write": "iiii",
    "random_get": "ii",
    "sched_yield": "",
}
PAGE_BYTES = 64 << 10
PAGES = 4
PATH_AT, NEW_PATH_AT, RESULT_AT, BUFFERS_AT, DATA_AT = 0, 4096, 8192, 8448, 65536

READ, WRITE = 1 << 1, 1 << 6
CREATE, ONLY_DIRECTORY, ONLY_NEW, TRUNCATE = 1, 2, 4, 8
APPEND = 1
ROOT = 3


def _module():
    """Return a module that exports every function that it imports."""
    imports, exports = [], []
    for name, signature in sorted((SIGNATURES | IN_THE_SANDBOX).items()):
        parameters = " ".join(TYPES[code] for code in signature)
        result = "" if name == "proc_exit" else "(result i32)"
        imports.append(
            f'(import "{WASI}" "{name}" (func ${name} (param {parameters}) {result}))'
        )
        exports.append(f'(export "{name}" (func ${name}))')
    return f"""(module {" ".join(imports + exports)}
      (memory (export "memory") {PAGES}) (func (export "_start")))"""


class ErrnoError(Exception):
    """A host function returned an errno."""

    def __init__(self, errno):
        super().__init__(errno)
        self.errno = errno


class SystemCalls:
    """An active run, with a wrapper method for each common system call."""

    _compiled = None

    def __init__(self, data=b"", *, output_bytes=1 << 20, **inputs):
        if SystemCalls._compiled is None:
            code = compile_module(bytes(wat2wasm(_module())), stack_bytes=STACK_BYTES)
            SystemCalls._compiled = CompiledModule(code, stack_bytes=STACK_BYTES)
            # wasmtime cannot free the module during interpreter shutdown.
            atexit.register(setattr, SystemCalls, "_compiled", None)
        limits = RunLimits(
            fuel=10**12, memory_bytes=1 << 20, wall_s=60.0, output_bytes=output_bytes
        )
        inputs = {"arguments": ["test"], "seed": b"seed"} | inputs
        self.run = Run(SystemCalls._compiled, limits, RunInputs(data=data, **inputs))
        links = self._compiled.links
        self._store = self.run._store
        links.open(
            self._store, self.run._inputs, self.run._memory, output_bytes=output_bytes
        )
        self.run._guest = links.guest
        self._exports = links.instantiate(self._store).exports(self._store)
        self.memory = links.guest.memory

    def close(self):
        self.run.close()

    def raw(self, name, *arguments):
        """Call a function and return its errno."""
        signature = (SIGNATURES | IN_THE_SANDBOX)[name]
        signed = [
            _signed(value, 32 if kind == "i" else 64)
            for value, kind in zip(arguments, signature, strict=True)
        ]
        return self._exports[name](self._store, *signed)

    def call(self, name, *arguments):
        """Call a function that must succeed."""
        if errno := self.raw(name, *arguments):
            raise ErrnoError(errno)

    def result(self, layout="<I"):
        return struct.unpack(
            layout, self.memory.read(RESULT_AT, struct.calcsize(layout))
        )

    def path(self, text, at=PATH_AT):
        """Write a path to guest memory and return its address and length."""
        encoded = text.encode()
        self.memory.write(at, encoded)
        return at, len(encoded)

    def buffers(self, *lengths):
        """Write an iovec array of contiguous buffers and return its address and count."""
        at, iovecs = DATA_AT, b""
        for length in lengths:
            iovecs += struct.pack("<II", at, length)
            at += length
        self.memory.write(BUFFERS_AT, iovecs)
        return BUFFERS_AT, len(lengths)

    def write(self, fd, data, *, at=None, split=0):
        self.memory.write(DATA_AT, data)
        buffers = self.buffers(split, len(data) - split)
        if at is None:
            self.call("fd_write", fd, *buffers, RESULT_AT)
        else:
            self.call("fd_pwrite", fd, *buffers, at, RESULT_AT)
        return self.result()[0]

    def read(self, fd, count, *, at=None, split=0):
        buffers = self.buffers(split, count - split)
        if at is None:
            self.call("fd_read", fd, *buffers, RESULT_AT)
        else:
            self.call("fd_pread", fd, *buffers, at, RESULT_AT)
        return self.memory.read(DATA_AT, self.result()[0])

    def seek(self, fd, offset, whence=0):
        self.call("fd_seek", fd, offset, whence, RESULT_AT)
        return self.result("<Q")[0]

    def open(self, path, oflags=0, *, rights=READ, flags=0, directory=ROOT):
        place = self.path(path)
        self.call(
            "path_open", directory, 0, *place, oflags, rights, rights, flags, RESULT_AT
        )
        return self.result()[0]

    def stat(self, path):
        """Return the file type, size and modification time in nanoseconds."""
        self.call("path_filestat_get", ROOT, 0, *self.path(path), RESULT_AT)
        _, _, kind, _, size, _, changed_ns, _ = self.result("<QQB7xQQQQQ")
        return kind, size, changed_ns

    def names(self, fd, buffer_bytes=PAGE_BYTES):
        """List the names and types in a directory, using a buffer of `buffer_bytes`."""
        entries, cookie = [], 0
        while True:
            self.call("fd_readdir", fd, DATA_AT, buffer_bytes, cookie, RESULT_AT)
            (count,) = self.result()
            data = self.memory.read(DATA_AT, count)
            while len(data) >= 24:
                cookie_after, _, length, kind = struct.unpack_from("<QQIB", data)
                if len(data) < 24 + length:
                    break
                entries.append((data[24 : 24 + length].decode(), kind))
                cookie, data = cookie_after, data[24 + length :]
            if count < buffer_bytes:
                return entries


def _signed(value, bits):
    value %= 1 << bits
    return value - (1 << bits) if value >> bits - 1 else value
