"""The status of an HTTP or RPC call, and the side that it puts at fault."""

import re
from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_of, first_text

_GRPC_CODES: Final = {
    spelling: code
    for code, name in enumerate(keys.GRPC_STATUSES)
    for spelling in (str(code), name.replace("_", ""))
} | {"CANCELED": 1}
"""Also matches the spellings of Go (``DeadlineExceeded``) and Connect (``canceled``)."""


class Fault(Enum):
    NONE = auto()
    """The call succeeded or was cancelled, or its status is unknown."""

    CALLER = auto()
    """The callee rejected the request, so repeating it is futile."""

    CALLEE = auto()
    """The callee responded that it failed or is overloaded."""

    NO_RESPONSE = auto()
    """The callee did not respond, unless it recorded a server span for the call."""


_GRPC_FAULTS: Final = {
    "OK": Fault.NONE,
    "CANCELLED": Fault.NONE,
    **dict.fromkeys(("DEADLINE_EXCEEDED", "UNAVAILABLE"), Fault.NO_RESPONSE),
    **dict.fromkeys(
        (
            "UNKNOWN",
            "RESOURCE_EXHAUSTED",
            "ABORTED",
            "UNIMPLEMENTED",
            "INTERNAL",
            "DATA_LOSS",
        ),
        Fault.CALLEE,
    ),
}


class Status(NamedTuple):
    """The outcome of a call.

    Attributes:
        text: Such as ``HTTP 503`` or ``gRPC status 14``; empty if none is recorded.
    """

    text: str
    fault: Fault

    @property
    def is_response(self) -> bool:
        """Whether a callee that recorded a server span also sent this status."""
        return self.fault is not Fault.NO_RESPONSE or self.text.startswith("HTTP")


def status_of(attributes: Mapping[str, object]) -> Status:
    """Return the status of a failed client span."""
    rpc_status = first_of(attributes, keys.RPC_STATUS)
    if rpc_status in keys.JSON_RPC_REJECTIONS or (
        rpc_status == keys.MCP_NOT_FOUND and first_text(attributes, *keys.MCP_METHOD)
    ):
        return Status(f"JSON-RPC error {rpc_status}", Fault.CALLER)
    # gRPC reports its errors in responses whose HTTP status is 200.
    if (code := grpc_status(attributes)) is not None:
        fault = _GRPC_FAULTS.get(keys.GRPC_STATUSES[code], Fault.CALLER)
        if code or not http_status(attributes):
            return Status(f"gRPC status {code}", fault)
    http = http_status(attributes)
    if not http:
        is_request = first_text(attributes, *keys.URL).startswith("http") or (
            keys.CALLEE_ADDRESS in attributes
            and first_text(attributes, *keys.HTTP_METHOD)
        )
        return Status("", Fault.NO_RESPONSE if is_request else Fault.NONE)
    flags = first_text(attributes, *keys.PROXY_FLAGS).split(",")
    fault = Fault.NONE
    if http in keys.GATEWAY_STATUSES or keys.UNANSWERED_PROXY_FLAGS.intersection(flags):
        fault = Fault.NO_RESPONSE
    elif re.fullmatch(r"5\d\d|408|429", http):
        fault = Fault.CALLEE
    elif re.fullmatch(r"4\d\d", http):
        fault = Fault.CALLER
    return Status(f"HTTP {http}", fault)


def rejection_of(attributes: Mapping[str, object]) -> str:
    """Return the status with which a server declined a request, or an empty string."""
    status = status_of(attributes)
    is_throttled = status.text in ("HTTP 429", "gRPC status 8")
    return status.text if status.fault is Fault.CALLER or is_throttled else ""


def grpc_status(attributes: Mapping[str, object]) -> int | None:
    # An application may use the same numbers for its errors in JSON-RPC.
    is_json_rpc = first_text(attributes, *keys.RPC_SYSTEM) == keys.JSON_RPC
    if is_json_rpc or first_text(attributes, *keys.MCP_METHOD):
        return None
    name = first_of(attributes, keys.RPC_STATUS)
    return _GRPC_CODES.get(name.upper().replace("_", ""))


def http_status(attributes: Mapping[str, object]) -> str:
    return first_text(attributes, *keys.HTTP_STATUS)


def exception_type_of(attributes: Mapping[str, object]) -> str:
    """Return the ``error.type`` of a span, unless it is a status code or a placeholder."""
    kind = first_text(attributes, keys.ERROR_TYPE)
    return kind if kind[:1].isalpha() else ""
