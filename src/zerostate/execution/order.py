"""Task orders, their validation, and execution results."""

import hashlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, Literal

from zerostate.errors import BundleError, ManifestError
from zerostate.evidence.identity import Identity
from zerostate.execution.bundle import unpack
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.contents import sha256_of
from zerostate.execution.manifest import Limits, Manifest, load_manifest
from zerostate.execution.manifest_constants import SEED_CAPABILITY
from zerostate.execution.signed_manifest import is_sealed, open_manifest, seal_document
from zerostate.ids import GuildId, PeerId, TaskId, TraceIdHex
from zerostate.units import NS_PER_S, Minor

WARNING_RATIO: Final = 0.8
"""Fraction of a limit at which a warning event is recorded."""

LimitName = Literal["fuel", "memory", "wall", "output"]

LOCAL_TASK_NAME: Final = "own"
"""Manifest name of a task that the node submits to itself."""

_FREE_OF_CHARGE: Final = {"base": 0, "per_gigafuel": 0, "max_total": 0}


@dataclass(frozen=True, slots=True)
class TaskOrigin:
    """The position of an execution in its requester's trace."""

    root_span_id: int
    """The parent of the execution."""

    requester: PeerId

    traceparent: str
    """The context of the message that delivered the task, to which the execution links."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """A task's resource usage, as billed and signed in its receipt."""

    fuel_used: int
    """Billed fuel; the full budget if the usage is unknown (after a trap or a lost worker)."""

    memory_peak_bytes: int
    """Peak size of linear memory; the limit if the worker was lost."""

    cpu_time_ns: int
    """Worker CPU time for this task, including compilation."""

    wall_time_ns: int
    """Time from the start of compilation to the end of the run, measured by the node."""

    input_bytes: int = 0

    output_bytes: int = 0
    """Output size, excluding standard error; the limit if the worker was lost."""


@dataclass(frozen=True, slots=True)
class LimitWarning:
    """A resource limit whose usage reached `WARNING_RATIO`."""

    name: LimitName
    used_ratio: float


def near_limits(
    limits: Limits, *, fuel_used: int, memory_bytes: int, output_bytes: int
) -> tuple[LimitWarning, ...]:
    """Return the limits that a run approached or exceeded.

    The wall-clock limit is checked separately during the run; see `seconds_until_warning`.
    """
    used: tuple[tuple[LimitName, int, int], ...] = (
        ("fuel", fuel_used, limits.fuel),
        ("memory", memory_bytes, limits.memory_bytes),
        ("output", output_bytes, limits.output_bytes),
    )
    return tuple(
        LimitWarning(name, amount / limit)
        for name, amount, limit in used
        if limit and amount >= WARNING_RATIO * limit
    )


def seconds_until_warning(limits: Limits, *, wall_ns: int) -> float:
    """Return the seconds left, after `wall_ns`, until the wall-clock warning is due; at least 0."""
    return max(0.0, WARNING_RATIO * limits.wall_s - wall_ns / NS_PER_S)


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskOrder:
    task_id: TaskId
    guild_id: GuildId
    requester: PeerId

    manifest: bytes
    """The manifest as received; the receipt records the hash of these bytes.

    An envelope signed by `requester`, or plain JSON if the node allows it.
    """

    module: bytes
    """The WebAssembly binary, never precompiled native code."""

    input: bytes
    """The module's standard input, or the argument of a byte function."""

    trace_id: TraceIdHex
    """The trace id to record in the receipt."""

    origin: TaskOrigin | None = None
    """By default, the execution is a child of the current span."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskExecution:
    output: bytes
    usage: Usage
    receipt: bytes
    """The signed envelope; see `zerostate.evidence.receipt`."""

    price: Minor
    stderr: bytes = b""


def check_order(order: TaskOrder, config: ExecutionConfig) -> Manifest:
    """Validate an order and return its manifest.

    Raises:
        ManifestError: Lists every problem in the manifest or, if it is valid, every
            mismatch between the manifest, the module, the input and this node.
    """
    if config.requires_signed_manifest or is_sealed(order.manifest):
        manifest = open_manifest(order.manifest, requester=order.requester)
    else:
        manifest = load_manifest(order.manifest)
    if problems := tuple(_order_problems(order, manifest, config)):
        raise ManifestError(*problems)
    return manifest


def _order_problems(
    order: TaskOrder, manifest: Manifest, config: ExecutionConfig
) -> Iterator[str]:
    within_limits = True
    for name, data, limit in (
        ("module", order.module, config.max_module_bytes),
        ("input", order.input, config.max_input_bytes),
    ):
        if len(data) > limit:
            within_limits = False
            yield f"{name}: {len(data):,} bytes; this executor's max_{name}_bytes is {limit:,}"
    if within_limits:
        actual_sha256 = sha256_of(order.module).hex()
        if actual_sha256 != manifest.module_sha256:
            yield f"module_sha256: the received module has hash {actual_sha256}"
        if manifest.files:
            yield from _bundle_problems(order.input)
    limits = manifest.limits
    for name, requested, maximum in (
        ("wall_s", limits.wall_s, config.max_task_wall_s),
        ("memory_bytes", limits.memory_bytes, config.max_task_memory_bytes),
    ):
        if requested > maximum:
            yield (
                f"limits.{name}: {requested:,}; this executor's max_task_{name} is {maximum:,}"
            )
    for capability in manifest.capabilities:
        if capability not in (*config.capabilities, SEED_CAPABILITY):
            yield f"capabilities: this executor does not offer {capability!r}"


def _bundle_problems(data: bytes) -> Iterator[str]:
    try:
        unpack(data)
    except BundleError as exc:
        yield f"input: {exc}; a task with files requires a bundle"


def local_order(
    identity: Identity,
    task_id: TaskId,
    guild_id: GuildId,
    module: bytes,
    entry_point: str,
    *,
    task_input: bytes,
    trace_id: TraceIdHex,
) -> TaskOrder:
    """Build an order from `identity` to itself, with the default limits.

    The order is not validated; an invalid `entry_point` fails manifest validation later.
    """
    document = {
        "name": LOCAL_TASK_NAME,
        "version": "1",
        "module_sha256": hashlib.sha256(module).hexdigest(),
        "entry_point": entry_point,
        "price": _FREE_OF_CHARGE,
    }
    return TaskOrder(
        task_id=task_id,
        guild_id=guild_id,
        requester=identity.peer_id,
        manifest=seal_document(identity, json.dumps(document).encode()),
        module=module,
        input=task_input,
        trace_id=trace_id,
    )
