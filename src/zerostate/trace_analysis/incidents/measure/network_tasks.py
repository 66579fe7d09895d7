"""The spans of the task network as requests and calls.

A task is a request of its requester, whose calls go to executors and to the chain. The
requester times those itself, so they do not depend on what an executor exports or claims.
An executor's spans contribute only the speed of its executions, and the fuel of those that
they have overtaken.
"""

import math
from collections import defaultdict
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Charges, Signal
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.reading.columns.spans import Array, Spans, find, roots
from zerostate.trace_analysis.reading.shape import PeerFacts, Shape
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.tables.conventions import NETWORK_CHECKS

TASK: Final = "task.run"
RESULT: Final = "task.result"
CHECK: Final = NETWORK_CHECKS[0]
QUEUE_CHECK: Final = NETWORK_CHECKS[1]
LEAVE: Final = "task.executor.leave"
EXECUTION: Final = "execution.task"
VALIDATE: Final = "execution.manifest.validate"
EXECUTE: Final = "execution.wasm.execute"
MEASURE: Final = "execution.resources.measure"
CLOSE: Final = "p2p.connection.close"
CHAIN_PREFIX: Final = "payment.chain."
REQUEST: Final = "p2p.message.task_request"
PUBLISH: Final = "p2p.gossip.publish"
PAYMENT: Final = "p2p.message.payment_update"
PAYMENT_FLOW: Final = "payment.flow"

CHECKS: Final = (CHECK, QUEUE_CHECK)

HINTS: Final = ("p2p.connection.establish", "p2p.health_check", CLOSE, LEAVE)
"""These spans help to explain a fault, but their failures are not one."""

PREFIXES: Final = ("task.", "execution.", "p2p.", CHAIN_PREFIX)
"""The operations of the series that result from the spans of the network."""

PER_GIGAFUEL: Final = " per gigafuel"

OWN_ERRORS: Final = frozenset(
    (
        *("exit_code", "trap", "out_of_fuel", "memory_limit", "deadline"),
        *("output_limit", "invalid_module", "manifest", "bundle", "input_file"),
        "cancelled",
    )
)
"""The errors of a program or its user. With these, the network has done its work."""

_MIN_FUEL: Final = 10**8
"""Below this, the time of an execution is mostly its fixed cost, and is compared as it is,
among those of a similar size."""

_NEGLIGIBLE_FUEL: Final = 8 * 10**6

_GIGAFUEL: Final = 10**9


def charges_with_tasks(spans: Spans) -> Charges:
    """Divide each request's time among what it used, treating the network's tasks as requests."""
    rows = spans.rows
    is_peer = np.array([bool(each.peer) for each in spans.origins], bool)
    if not is_peer.any():
        return charges_of(spans)
    is_claim = np.array([bool(each.reporter) for each in spans.origins])[rows["origin"]]
    names = np.array([e.name if e.network else "" for e in spans.shapes])[rows["shape"]]
    is_network = is_claim | (is_peer[rows["origin"]] & (names != ""))
    roles = [_role(each) for each in spans.shapes]
    has_role = np.array([each is not None for each in roles])[rows["shape"]]
    is_kept = ~is_network | (has_role & (~is_claim | (names == EXECUTION)))

    # A kept span becomes the child of its nearest kept ancestor.
    rows, index = rows.copy(), np.arange(len(rows))
    parents = _causal_parents(spans, names)
    above = roots(np.where(is_kept, index, parents))[parents]
    has_parent = is_kept[above] & (above != index)
    rows["parent"][has_parent] = rows["key"][above[has_parent]]
    rows["parent"][~has_parent & (is_network | (spans.parents != index))] = 0
    is_excused = np.array([each is None or not each.error for each in roles])
    rows["failed"] &= ~(is_network & is_excused[rows["shape"]])
    shapes = [
        *spans.shapes,
        *(new or old for new, old in zip(roles, spans.shapes, strict=True)),
    ]
    rows["shape"][is_network] += len(spans.shapes)
    executions = np.flatnonzero(is_network & (names == EXECUTION))
    operations, times_s = _executions(spans, names, above, executions)
    for operation in set(operations):
        rows["shape"][executions[operations == operation]] = len(shapes)
        shapes.append(
            Shape(operation, Kind.CONSUMER, operation, "", "", is_blocking=True)
        )
    charges = charges_of(
        Spans.of_rows(rows[is_kept], shapes, spans.origins, spans.links)
    )
    at = find(rows["key"][executions], charges.rows["request"])
    charges.rows["time_s"][at >= 0] = times_s[at[at >= 0]]
    _apply_job_outcomes(charges, spans, names, is_kept & rows["failed"])
    return _without_upkeep(charges, rows["key"][is_network & is_kept])


def _apply_job_outcomes(
    charges: Charges, spans: Spans, names: Array, is_fault: Array
) -> None:
    """Give the failed tasks of jobs the outcome that their user saw."""
    keys = spans.rows["key"]
    texts = (each.network.attempt if each.network else "" for each in spans.shapes)
    numbers = np.array([float(e) if e.isdecimal() else 0 for e in texts])[
        spans.rows["shape"]
    ]
    numbers[names != TASK] = 0
    is_fault = is_fault & (numbers > 0)
    # A job has the output of a task that has reached its payment, which is retried later.
    is_unpaid = is_fault & np.isin(keys, spans.rows["parent"][names == PAYMENT_FLOW])
    charges.rows["request_failed"] &= ~np.isin(charges.rows["request"], keys[is_unpaid])
    # Like a gateway that retries, the last attempt stands for the earlier ones.
    failures, retries = _retries(spans.rows, numbers, is_fault & ~is_unpaid)
    at = find(keys[failures], charges.rows["request"])
    charges.rows["caller"][at >= 0] = keys[retries][at[at >= 0]]


def _retries(
    rows: Array, numbers: Array, is_fault: Array
) -> tuple[list[int], list[int]]:
    """Pair each further attempt in a job with the latest failure of the preceding number."""
    ends_s = rows["start_s"] + rows["time_s"]
    events = [(ends_s[at], False, at) for at in np.flatnonzero(is_fault).tolist()]
    events += [
        (rows["start_s"][at], True, at) for at in np.flatnonzero(numbers > 1).tolist()
    ]
    waiting = defaultdict[tuple[int, float], list[int]](list)
    pairs = {}
    for _, is_retry, at in sorted(events):
        job = int(rows["parent"][at])
        if not is_retry:
            waiting[job, numbers[at] + 1].append(at)
        elif failures := waiting[job, numbers[at]]:
            pairs[failures.pop()] = at
    return list(pairs), list(pairs.values())


def _causal_parents(spans: Spans, names: Array) -> Array:
    """Return the parents, with each execution under the message to which it links.

    An execution of a release up to 0.6.0 has no link, and descends from that message.
    """
    parents = spans.parents.copy()
    linking, linked = (find(spans.rows["key"], keys) for keys in spans.links.T)
    is_delivery = (linking >= 0) & (linked >= 0) & (names[linking] == EXECUTION)
    is_delivery &= np.isin(names[linked], (REQUEST, PUBLISH))
    parents[linking[is_delivery]] = linked[is_delivery]
    return parents


def _role(shape: Shape) -> Shape | None:
    """Return how a span of the task network counts, as a request or a call, or None if it is neither."""
    name, facts = shape.name, shape.network
    if facts is None:
        return None
    is_fault = shape.error and facts.code not in OWN_ERRORS
    error = f"{facts.code}: {shape.error}" if is_fault else ""
    if name == EXECUTION:
        return Shape(name, Kind.CONSUMER, name, "", "")
    if name == TASK:
        # Its duration depends on the program, and on the other tasks of its job.
        return Shape(name, Kind.SERVER, name, error, "", is_blocking=True)
    if name.startswith(CHAIN_PREFIX):
        return Shape(name, Kind.CLIENT, name, error, "", shape.peer, shape.peer)
    is_timed = name in (REQUEST, PAYMENT) and shape.kind == Kind.CLIENT
    is_hint = name in HINTS and (name != CLOSE or facts.close_reason == "local")
    if not (is_timed or is_hint or name in (RESULT, *CHECKS)):
        return None
    call = Shape(name, Kind.CLIENT, name, error, "", facts.peer, facts.peer)
    return call._replace(is_blocking=not is_timed, relay=shape.relay, network=facts)


def _executions(
    spans: Spans, names: Array, above: Array, at: Array
) -> tuple[Array, Array]:
    """Return the operation of each execution, and its time per unit of work or else NaN.

    `above` leads from an execution to the requester's call, and from that to its task.
    """
    rows = spans.rows

    def children(name: str) -> Array:
        own = np.flatnonzero(names == name)
        return np.append(own, -1)[find(spans.parents[own], at)]

    def facts(name: str) -> list[PeerFacts | None]:
        own = children(name).tolist()
        return [spans.shapes[rows["shape"][e]].network if e >= 0 else None for e in own]

    fuel = np.array(
        [float(e.fuel) if e and e.fuel.isdecimal() else np.nan for e in facts(MEASURE)]
    )
    runs, calls = children(EXECUTE), above[at]
    fuel = _with_fuel_of_backups(
        fuel,
        tasks=np.where(names[above[calls]] == TASK, above[calls], at),
        asked_s=rows["start_s"][calls],
        times_s=rows["time_s"][runs],
    )
    is_large = fuel >= _MIN_FUEL
    is_known = (runs >= 0) & ~np.isnan(fuel) & ~rows["failed"][at]
    times_s = rows["time_s"][runs] / np.where(is_large, fuel / _GIGAFUEL, 1)
    operations = [
        f"{EXECUTION} {each.program if each else ''}{_size_class(used)}"
        for each, used in zip(facts(VALIDATE), fuel.tolist(), strict=True)
    ]
    return np.array(operations, object), np.where(is_known, times_s, np.nan)


def _with_fuel_of_backups(
    fuel: Array, *, tasks: Array, asked_s: Array, times_s: Array
) -> Array:
    """Give each overtaken execution the fuel that its backup execution needed.

    It was cancelled before it could report any, so backups would otherwise hide the slowest
    executors. Its time is a lower limit, which is evidence only if it exceeds the backup's.
    """
    is_measured = ~np.isnan(fuel)
    winners = find(np.where(is_measured, tasks, -1), tasks)
    is_slower = (asked_s < asked_s[winners]) & (times_s > times_s[winners])
    return np.where(~is_measured & (winners >= 0) & is_slower, fuel[winners], fuel)


def _size_class(fuel: float) -> str:
    """Return a name that the executions of a program share if their durations can be compared."""
    if fuel >= _MIN_FUEL:
        return PER_GIGAFUEL
    if fuel >= _NEGLIGIBLE_FUEL:
        return f" with {2 ** int(math.log2(fuel / 10**6))} megafuel or more"
    return ""


def _without_upkeep(charges: Charges, keys: Array) -> Charges:
    """Stop counting the network's own upkeep, such as health checks, as requests, but keep its calls."""
    rows = charges.rows
    # Idle peers leave no series, and NumPy takes an empty list for numbers.
    operations = np.array([e.operation for e in charges.series], str)[rows["series"]]
    is_network = np.isin(rows["request"], keys)
    is_request = (operations == TASK) | np.char.startswith(operations, EXECUTION)
    is_upkeep = is_network & ~is_request
    rows["request_failed"][is_upkeep] = False
    # Checks stand in for the tasks that a slow peer no longer gets.
    rows["is_background"][is_network] = False
    # Only the calls that wait by design were made.
    rows["time_s"][is_network & (rows["time_s"] == 0)] = np.nan
    # A debt is retried until its executor returns, also after a clean shutdown.
    rows["failed"][is_upkeep & np.isin(operations, (*HINTS, PAYMENT))] = False
    return charges.where(
        ~(is_upkeep & charges.has_signal(Signal.OWN))
        & ~(is_network & charges.has_signal(Signal.RECEIPT))
    )
