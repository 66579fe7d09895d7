"""Construction of a wasmtime engine with the task settings."""

import platform
from typing import Final, final

from wasmtime import Config, Engine
from wasmtime import _bindings as ffi

from zerostate.execution._wasmtime.memory import MemoryCreator
from zerostate.execution._wasmtime.settings import ENGINE_SETTINGS

_AVX: Final = (b"has_avx", b"has_avx2")


@final
class Host:
    """An engine and its memory allocator.

    Args:
        is_strict: Whether to allow only the features that tasks may use. A strict
            engine is for validation and cannot load code compiled by other engines.
    """

    def __init__(self, stack_bytes: int, *, is_strict: bool = False) -> None:
        config = Config()
        for name, value in ENGINE_SETTINGS.items():
            setattr(config, name, value)
        # host.wat imports two memories: the task's and the disk.
        config.wasm_multi_memory = not is_strict
        config.max_wasm_stack = stack_bytes
        if platform.machine() == "x86_64":
            # With AVX the compiler may swap operands, which changes the result's NaN
            # payload when both operands are NaN.
            for flag in _AVX:
                ffi.wasmtime_config_cranelift_flag_set(config.ptr(), flag, b"false")
        self.memories: Final = MemoryCreator()
        self.memories.install(config)
        self.engine: Final = Engine(config)
