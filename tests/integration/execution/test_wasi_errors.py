"""Errors from WASI functions in a task without files or sockets."""

import pytest

from zerostate.execution._wasmtime.linking import SIGNATURES

WASI = "wasi_snapshot_preview1"
WRITE = (
    '(import "{wasi}" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))'
)


def module_calling(calls):
    """Return a module that makes `calls` and writes each errno as one byte."""
    imports, body = [WRITE.format(wasi=WASI)], []
    for number, (name, parameters, values) in enumerate(calls):
        types = " ".join(parameters)
        imports.append(
            f'(import "{WASI}" "{name}" (func $f{number} (param {types}) (result i32)))'
        )
        operands = " ".join(
            f"({value_type}.const {value})"
            for value_type, value in zip(parameters, values, strict=True)
        )
        body.append(
            f"(i32.store8 (i32.const {1024 + number}) (call $f{number} {operands}))"
        )
    return f"""(module {" ".join(imports)} (memory (export "memory") 1)
      (func (export "_start") {" ".join(body)}
        (i32.store (i32.const 0) (i32.const 1024))
        (i32.store (i32.const 4) (i32.const {len(calls)}))
        (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"""


TYPES = {"i": "i32", "I": "i64"}
IN_THE_SANDBOX = {"fd_pread": "iiiIi", "fd_seek": "iIii", "fd_tell": "ii"}
FUNCTIONS = {
    name: [TYPES[code] for code in signature]
    for name, signature in (SIGNATURES | IN_THE_SANDBOX).items()
    # These would exit the module or close its output.
    if name not in {"proc_exit", "poll_oneoff", "fd_close", "fd_renumber"}
}
STRING_LIST_FUNCTIONS = {
    "args_get": ["i32", "i32"],
    "args_sizes_get": ["i32", "i32"],
    "environ_get": ["i32", "i32"],
    "environ_sizes_get": ["i32", "i32"],
}


@pytest.mark.parametrize("descriptor", [0, 1, 3, -1])
async def test_no_wasi_function_crashes_worker(bench, runner, worker_pids, descriptor):
    pids = worker_pids(runner)
    calls = [
        (name, parameters, [descriptor, *([512] * len(parameters))][: len(parameters)])
        for name, parameters in FUNCTIONS.items()
    ]

    done = await runner.execute(bench.order(module_calling(calls)))

    errnos = dict(zip(FUNCTIONS, done.output, strict=True))
    assert worker_pids(runner) == pids
    is_stream = descriptor in (0, 1)
    works = {"fd_fdstat_get", "fd_filestat_get"} if is_stream else set()
    assert {name for name, errno in errnos.items() if errno == 0} == works
    assert set(errnos.values()) <= {0, 8, 58, 70}
    path_errnos = {
        errno for name, errno in errnos.items() if name[:5] in ("path_", "sock_")
    }
    assert path_errnos == {8}
    assert errnos["fd_seek"] == (70 if is_stream else 8)


async def test_args_and_environ_functions_work_under_seccomp(bench, runner):
    calls = [
        (name, types, [512, 1536]) for name, types in STRING_LIST_FUNCTIONS.items()
    ]

    done = await runner.execute(bench.order(module_calling(calls)))

    assert done.output == bytes(len(STRING_LIST_FUNCTIONS))


async def test_closed_stream_returns_ebadf(bench, runner):
    one_i32, two_i32 = ["i32"], ["i32", "i32"]
    calls = [
        ("fd_fdstat_get", two_i32, [0, 512]),
        ("fd_close", one_i32, [0]),
        ("fd_fdstat_get", two_i32, [0, 512]),
        ("fd_filestat_get", two_i32, [0, 512]),
        ("fd_filestat_get", two_i32, [2, 512]),
        ("fd_close", one_i32, [0]),
        ("fd_close", one_i32, [7]),
    ]

    done = await runner.execute(bench.order(module_calling(calls)))

    assert list(done.output) == [0, 0, 8, 8, 0, 8, 8]
