"""Task execution errors."""

from zerostate.errors.base import WireError, ZeroStateError


class BundleError(WireError):
    """A bundle of task files is malformed, or the contents cannot be bundled."""

    code = "bundle"


class ExecutionError(ZeroStateError):
    """A task failed to execute.

    Attributes:
        receipt: The executor's signed receipt for the failure, as a serialised
            envelope; None if the task never ran.
        stdout: The module's standard output up to the failure.
        stderr: The tail of its standard error.
    """

    code = "execution"
    stdout: bytes = b""
    stderr: bytes = b""

    def __init__(self, message: str, *, receipt: bytes | None = None) -> None:
        super().__init__(message)
        self.receipt = receipt


class ManifestError(ExecutionError):
    """The manifest is invalid; `problems` lists each problem as ``field: problem``."""

    code = "manifest"

    def __init__(self, *problems: str) -> None:
        super().__init__("; ".join(problems))
        self.problems = problems


class ModuleError(ExecutionError):
    """The module is not valid WebAssembly or requires unsupported imports or features."""

    code = "invalid_module"


class TrapError(ExecutionError):
    """The module trapped."""

    code = "trap"


class ExitCodeError(ExecutionError):
    """The module exited with a non-zero code."""

    code = "exit_code"


class OutOfFuelError(ExecutionError):
    """The module exhausted its fuel."""

    code = "out_of_fuel"


class MemoryLimitError(ExecutionError):
    """The module exceeded its memory limit."""

    code = "memory_limit"


class DeadlineError(ExecutionError):
    """The module exceeded its wall-clock limit."""

    code = "deadline"


class OutputLimitError(ExecutionError):
    """The module exceeded its output limit."""

    code = "output_limit"


class WorkerLostError(ExecutionError):
    """The worker process died while running the task."""

    code = "worker_lost"
    retryable = True


class ExecutorBusyError(ExecutionError):
    """The task queue is full; the task was not run."""

    code = "executor_busy"
    retryable = True
