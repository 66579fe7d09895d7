"""Sandboxed execution of WebAssembly tasks in worker processes.

The node submits a `~zerostate.execution.runner.TaskOrder` and receives the output, the
resource usage and a signed receipt.

Nothing is re-exported here, because worker processes import this package and must start
quickly, without trio, pydantic or OpenTelemetry. Import from the submodules:
``runner``, ``manifest``, ``config``, ``tracing`` and ``examples``.
"""
