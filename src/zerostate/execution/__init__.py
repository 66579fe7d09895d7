"""Sandboxed execution of WebAssembly tasks in worker processes.

The node submits a `~zerostate.execution.runner.TaskOrder` and receives the output, the
resource usage and a signed receipt.

Worker processes import this package and must start quickly, without trio, pydantic or
OpenTelemetry, so `ExecutionTracer` is imported on first use. Import everything else from
the submodules: ``runner``, ``manifest``, ``config`` and ``examples``.
"""

import typing as _typing

__all__ = ["ExecutionTracer"]

if _typing.TYPE_CHECKING:
    from zerostate.execution.tracing import ExecutionTracer as ExecutionTracer
else:

    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from zerostate.execution import tracing  # noqa: PLC0415  # see above

        return tracing.ExecutionTracer
