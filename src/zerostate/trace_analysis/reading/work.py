"""The names that queries use for the kinds and the outcomes of work."""

from enum import StrEnum


class WorkKind(StrEnum):
    REQUEST = "request"
    HEALTH_CHECK = "healthCheck"
    JOB = "job"
    SESSION = "session"
    RETRY = "retry"
    BACKGROUND = "background"


class WorkOutcome(StrEnum):
    """The members of `requests.Outcome`, in the same order."""

    SUCCEEDED = "succeeded"
    REJECTED = "rejected"
    FAILED = "failed"
