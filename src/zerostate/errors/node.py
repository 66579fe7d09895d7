"""Errors for tasks submitted to a node."""

from zerostate.errors.base import ZeroStateError


class TaskDeadlineError(ZeroStateError):
    """No result arrived before the requester's deadline."""

    code = "task_deadline"


class TaskEndedError(ZeroStateError):
    """The task cannot be cancelled because its result has already arrived."""

    code = "task_ended"


class TaskInterruptedError(ZeroStateError):
    """The requester's node stopped during the task, and no result has arrived since."""

    code = "task_interrupted"


class TaskNotFoundError(ZeroStateError):
    """The task was never submitted to this node, or its record has expired."""

    code = "task_not_found"
