"""The facts whose absence is reported."""

from enum import StrEnum, auto


class GapKind(StrEnum):
    """A kind of gap. Gaps are listed in this order, which starts with the greatest loss."""

    SAMPLING = auto()
    SERVER_SPANS = auto()
    STATUSES = auto()
    ROUTES = auto()
    EXCEPTIONS = auto()
    STACK_TRACES = auto()
    PARENTS = auto()
    QUERIES = auto()
    STATEMENTS = auto()
    ADDRESSES = auto()
    CALLS = auto()
    LOGS = auto()
    VERSION = auto()
    INSTANCES = auto()
