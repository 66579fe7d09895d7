"""Engine settings that affect a module's behaviour and fuel consumption."""

import json
import platform
from functools import cache, lru_cache
from typing import Final

ENGINE_SETTINGS: Final[dict[str, bool | int | str]] = {
    "consume_fuel": True,
    # Determinism: no threads, and fixed semantics for relaxed SIMD.
    "wasm_threads": False,
    "wasm_relaxed_simd_deterministic": True,
    # A single 32-bit memory, allocated by memory.py.
    "wasm_memory64": False,
    "wasm_custom_page_sizes": False,
    # wasmtime supports copy-on-write images only with its own allocator.
    "memory_init_cow": False,
    "memory_may_move": False,
    # A task has one slot and should not use the node's other cores.
    "parallel_compilation": False,
}

HOST_FUNCTIONS_VERSION: Final = 7
"""Version of the host functions and module rewriting (``linking``, ``segments``).

Increment it for any change that a module can observe or that affects fuel consumption.
"""


MAX_KNOWN_STACKS: Final = 64


@cache
def engine_version() -> str:
    """Return the engine's name and version, such as ``wasmtime 51.0.0``."""
    from importlib.metadata import version  # noqa: PLC0415  # 50 ms, not for each worker

    return f"wasmtime {version('wasmtime')}"


@lru_cache(MAX_KNOWN_STACKS)
def engine_config_sha256(stack_bytes: int) -> str:
    """Return the hex hash of the settings, host function version and CPU architecture.

    The architecture is included because it determines NaN bit patterns; canonicalising
    NaNs would make numeric programs twice as slow. Executors with the same
    `engine_version` and hash produce the same output and bill the same fuel.
    """
    import hashlib  # noqa: PLC0415  # 5 ms, not for each worker

    config = {
        **ENGINE_SETTINGS,
        "max_wasm_stack": stack_bytes,
        "host_functions": HOST_FUNCTIONS_VERSION,
        "machine": platform.machine(),
    }
    text = json.dumps(config, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(text.encode()).hexdigest()
