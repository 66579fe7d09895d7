"""Local validation of a module before it is submitted."""

from zerostate.errors import ModuleError


def check_module(wasm: bytes) -> None:
    """Check that `wasm` is a WASI command that a worker would accept.

    The module is compiled in this process (about 2 s of CPU time per MB) but not run.
    Use this only for trusted modules; untrusted ones must be compiled in a confined
    process.

    Raises:
        ModuleError: The module is invalid; the message matches an executor's.
    """
    # Imported lazily: nothing else in this process needs the engine.
    from zerostate.execution._wasmtime.engine import (  # noqa: PLC0415  # see above
        NotRunnableError,
    )
    from zerostate.execution._wasmtime.validity import (  # noqa: PLC0415  # see above
        check_validity,
    )

    try:
        check_validity(wasm)
    except NotRunnableError as exc:
        raise ModuleError(str(exc)) from exc
