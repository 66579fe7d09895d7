"""The static types, attribute scopes and intrinsics of TraceQL."""

from enum import StrEnum


class Type(StrEnum):
    """The static type of an expression. Member values are used in error messages."""

    ANY = "an attribute"
    """Dynamically typed: the type is only known for each span."""

    BOOLEAN = "a boolean"
    DURATION = "a duration"
    INTEGER = "an integer"
    """Never a static type: it selects the integers among the numbers of an attribute."""

    KIND = "a kind"
    NIL = "nil"
    NUMBER = "a number"
    STATUS = "a status"
    STRING = "a string"


class Scope(StrEnum):
    """An attribute scope."""

    ANY = ""
    """Unscoped: the span attribute if present, otherwise the resource attribute."""

    EVENT = "event"
    INSTRUMENTATION = "instrumentation"
    LINK = "link"
    RESOURCE = "resource"
    SPAN = "span"


class Intrinsic(StrEnum):
    """A built-in field, as opposed to an attribute."""

    CHILD_COUNT = "span:childCount"
    DURATION = "span:duration"
    EVENT_NAME = "event:name"
    EVENT_TIME = "event:timeSinceStart"
    ID = "span:id"
    INSTRUMENTATION_NAME = "instrumentation:name"
    INSTRUMENTATION_VERSION = "instrumentation:version"
    KIND = "span:kind"
    LINK_SPAN_ID = "link:spanID"
    LINK_TRACE_ID = "link:traceID"
    NAME = "span:name"
    NESTED_SET_LEFT = "nestedSetLeft"
    """The left bound of the nested set interval, which encloses those of all descendants."""

    NESTED_SET_RIGHT = "nestedSetRight"
    NESTED_SET_PARENT = "nestedSetParent"
    """Negative for root spans. Only the sign is meaningful."""

    OUTCOME = "span:outcome"
    """Like the ``work:`` intrinsics, it is inferred by the model of a request."""

    PARENT_ID = "span:parentID"
    STATUS = "span:status"
    STATUS_MESSAGE = "span:statusMessage"
    TRACE_DURATION = "trace:duration"
    TRACE_ID = "trace:id"
    TRACE_ROOT_NAME = "trace:rootName"
    TRACE_ROOT_SERVICE = "trace:rootService"
    TRACE_STATE = "span:traceState"
    WEIGHT = "span:weight"
    WORK_KIND = "work:kind"
    WORK_NAME = "work:name"
    WORK_OUTCOME = "work:outcome"
