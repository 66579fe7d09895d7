"""Local validation of modules before submission."""

import pytest
from wasmtime import wat2wasm

from zerostate.errors import ModuleError
from zerostate.execution.examples import word_count_module
from zerostate.execution.module_check import check_module

TRAPS = '(module (func (export "_start") unreachable))'


@pytest.mark.parametrize(
    "module", [word_count_module(), bytes(wat2wasm(TRAPS))], ids=["counts", "traps"]
)
def test_valid_command_is_accepted_without_running(module):
    check_module(module)


@pytest.mark.parametrize(
    ("module", "message"),
    [
        (TRAPS.encode(), "wat2wasm"),
        (b"", "an empty file"),
        (b"\0asm\x01\0\0\0\x7f", "not a valid module"),
        (wat2wasm("(module)"), "exports no function _start"),
        (
            wat2wasm('(module (memory (export "_start") 1))'),
            "exports no function _start",
        ),
        (
            wat2wasm('(module (func (export "_start") (param i32)))'),
            r"_start must take \(\) and return \(\)",
        ),
        (
            wat2wasm('(module (import "env" "print" (func)) (func (export "_start")))'),
            "unknown import `env::print`",
        ),
    ],
    ids=["text", "empty", "cut", "no export", "no function", "parameters", "import"],
)
def test_invalid_module_is_rejected_with_reason(module, message):
    with pytest.raises(ModuleError, match=message):
        check_module(bytes(module))
