"""Errors for tasks submitted to a node."""

from zerostate.errors.base import ZeroStateError


class SpotCheckError(ZeroStateError):
    """A result differs from its re-execution, or the requester cannot re-execute tasks."""

    code = "spot_check"


class NotReproducedError(SpotCheckError):
    """A failure or a price was not reproduced, possibly because of its engine or host."""

    code = "not_reproduced"


class SpotCheckDisputeError(ZeroStateError):
    """The results of two executors differ, and no third executor confirmed either."""

    code = "spot_check_dispute"


class TaskDeadlineError(ZeroStateError):
    """No result arrived before the requester's deadline."""

    code = "task_deadline"


class TaskEndedError(ZeroStateError):
    """The task cannot be cancelled because its result has already arrived."""

    code = "task_ended"


class TaskFailedError(ZeroStateError):
    """The last attempt of a task that was submitted with `zerostate.client` failed.

    Attributes:
        reason: The error code of the failure, such as ``exit_code`` or ``no_executor``.
        task_id: The id of the attempt.
        stderr: The tail of the module's standard error.
    """

    code = "task_failed"
    reason: str = ""
    task_id: str = ""
    stderr: str = ""


class TaskInterruptedError(ZeroStateError):
    """The requester's node stopped during the task, and no result has arrived since."""

    code = "task_interrupted"


class TaskNotFoundError(ZeroStateError):
    """The task was never submitted to this node, or its record has expired."""

    code = "task_not_found"
