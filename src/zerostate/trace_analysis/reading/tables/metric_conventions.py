"""The metrics that show a resource to be saturated, and how to read each.

The names are those of the semantic conventions, of the ones that they replaced, of Micrometer
and of the Collector's receivers. Most other metrics that move in an incident are its effects.
"""

from enum import StrEnum
from typing import Final, NamedTuple


class Resource(StrEnum):
    """In the order in which they are reported: a cause before what it leads to."""

    THROTTLING = "cpu_throttling"
    GARBAGE_COLLECTION = "garbage_collection"
    RESTARTS = "restarts"
    DISK = "disk"
    POOL = "connection_pool"
    CPU = "cpu"
    EVENT_LOOP = "event_loop"
    HOST_CPU = "host_cpu"
    MEMORY = "memory"
    THREADS = "threads"


class Unit(StrEnum):
    SHARE = "share"
    CORES = "cores"
    SECONDS = "seconds"
    BYTES = "bytes"
    COUNT = "count"
    INCREASE = "increase"
    """The growth of a count since the start of the incident."""


class Meter(NamedTuple):
    """A measure of saturation. Counters and the sums of histograms are read as rates.

    Attributes:
        limit: The value from which the resource is saturated.
        min_ratio: The factor by which the value must also have grown.
        only: The keys of an attribute, and the pattern of its value in the series that count.
            The value is empty in a series without the attribute.
        is_part: Whether the value is the share of the `only` series in all series.
        totals: The metrics of the capacity by which the value is divided.
        is_maximum: Whether each series is a resource of its own, instead of a summand.
        languages: The values of ``telemetry.sdk.language`` to which the limit is confined.
        is_per_worker: Whether the limit is multiplied by the number of processes in the owner.
    """

    resource: Resource
    label: str
    names: tuple[str, ...]
    unit: Unit
    limit: float
    min_ratio: float = 1.5
    only: tuple[tuple[str, ...], str] = ((), "")
    is_part: bool = False
    totals: tuple[str, ...] = ()
    is_maximum: bool = False
    languages: tuple[str, ...] = ()
    is_per_worker: bool = False

    @property
    def is_of_host(self) -> bool:
        return self.names[0].startswith("system.")


SECONDS_PER_UNIT: Final = {
    **dict.fromkeys(("ms", "milliseconds"), 1e-3),
    **dict.fromkeys(("us", "microseconds"), 1e-6),
    **dict.fromkeys(("ns", "nanoseconds"), 1e-9),
}

CONTAINER_PREFIXES: Final = ("container.", "k8s.container.")
"""These metrics describe a whole container. Others may name the one of their process."""

CADVISOR_PREFIX: Final = "container_"
CADVISOR_LABELS: Final = ("namespace", "pod", "container")
"""These name the container of a series. Its resource is the scraped target, such as a kubelet."""

_CPU_STATES: Final = ("state", "cpu.mode", "system.cpu.state")
_BUSY: Final = _CPU_STATES, "(?!idle|wait|iowait|guest).*"
_POOL_STATES: Final = ("state", "db.client.connection.state")

_ONE_CORE_LANGUAGES: Final = ("python", "nodejs", "ruby", "php")
"""Their processes run code on one core, however many the machine has."""

METERS: Final = (
    Meter(
        Resource.THROTTLING,
        "throttled time",
        (
            "container.cpu.throttling_data.throttled_time",
            "container_cpu_cfs_throttled_seconds_total",
        ),
        Unit.SHARE,
        0.1,
        3,
        is_maximum=True,
    ),
    Meter(
        Resource.THROTTLING,
        "throttled periods",
        ("container_cpu_cfs_throttled_periods_total",),
        Unit.SHARE,
        0.25,
        3,
        totals=("container_cpu_cfs_periods_total",),
        is_maximum=True,
    ),
    Meter(
        Resource.GARBAGE_COLLECTION,
        "time in collections",
        (
            *("jvm.gc.duration", "process.runtime.jvm.gc.duration", "jvm.gc.pause"),
            *("v8js.gc.duration", "dotnet.gc.pause.time"),
            "process.runtime.dotnet.gc.duration",
            "process.runtime.go.gc.pause_total_ns",
        ),
        Unit.SHARE,
        0.2,
        3,
        # These collections run beside the application.
        only=(("jvm.gc.name", "gc"), "(?!.*Cycles).*"),
    ),
    Meter(
        Resource.RESTARTS,
        "restarts",
        (
            *("k8s.container.restarts", "k8s.container.restart.count"),
            "container.restarts",
        ),
        Unit.INCREASE,
        1,
    ),
    Meter(
        Resource.DISK,
        "used space",
        ("system.filesystem.utilization",),
        Unit.SHARE,
        0.98,
        1,
        is_maximum=True,
    ),
    Meter(
        Resource.DISK,
        "used space",
        ("system.filesystem.usage",),
        Unit.SHARE,
        0.98,
        1,
        only=(("state", "system.filesystem.state"), "used|reserved"),
        is_part=True,
        is_maximum=True,
    ),
    Meter(
        Resource.DISK,
        "busy time",
        ("system.disk.io_time",),
        Unit.SHARE,
        0.9,
        is_maximum=True,
    ),
    Meter(
        Resource.POOL,
        "connections in use",
        ("db.client.connection.count", "db.client.connections.usage"),
        Unit.SHARE,
        0.99,
        only=(_POOL_STATES, "used|"),
        totals=(
            "db.client.connection.limit",
            "db.client.connection.max",
            "db.client.connections.max",
        ),
        is_maximum=True,
    ),
    Meter(
        Resource.POOL,
        "connections in use",
        ("hikaricp.connections.active",),
        Unit.SHARE,
        0.99,
        totals=("hikaricp.connections.max",),
        is_maximum=True,
    ),
    Meter(
        Resource.POOL,
        "waiting requests",
        (
            "db.client.connection.pending_requests",
            "db.client.connections.pending_requests",
            "hikaricp.connections.pending",
        ),
        Unit.COUNT,
        2,
        3,
    ),
    Meter(
        Resource.CPU,
        "utilisation",
        (
            *("process.cpu.utilization", "jvm.cpu.recent_utilization"),
            *("k8s.container.cpu_limit_utilization", "k8s.pod.cpu_limit_utilization"),
            "k8s.container.cpu.limit.utilization",
            *("process.runtime.jvm.cpu.utilization", "process.cpu.usage"),
        ),
        Unit.SHARE,
        0.8,
        only=_BUSY,
    ),
    Meter(
        Resource.CPU,
        "utilisation",
        ("jvm.cpu.time", "dotnet.process.cpu.time", "process.cpu.time"),
        Unit.SHARE,
        0.8,
        only=_BUSY,
        totals=("jvm.cpu.count", "dotnet.process.cpu.count", "go.processor.limit"),
    ),
    Meter(
        Resource.CPU,
        "share of the limit",
        ("container.cpu.usage", "container.cpu.time", "container.cpu.usage.total"),
        Unit.SHARE,
        0.8,
        totals=(
            "k8s.container.cpu.limit.current",
            "k8s.container.cpu_limit",
            "k8s.container.cpu.limit",
            "container.cpu.limit",
        ),
    ),
    Meter(
        Resource.CPU,
        "usage",
        ("process.cpu.time", "process.runtime.cpython.cpu_time"),
        Unit.CORES,
        0.8,
        3,
        only=_BUSY,
        languages=_ONE_CORE_LANGUAGES,
    ),
    Meter(
        Resource.CPU,
        "usage",
        ("k8s.pod.cpu.usage", "k8s.pod.cpu.time", "container.cpu.usage.total"),
        Unit.CORES,
        0.8,
        3,
        languages=_ONE_CORE_LANGUAGES,
        is_per_worker=True,
    ),
    Meter(
        Resource.EVENT_LOOP,
        "utilisation",
        ("nodejs.eventloop.utilization",),
        Unit.SHARE,
        0.8,
    ),
    Meter(
        Resource.EVENT_LOOP,
        "delay",
        ("nodejs.eventloop.delay.p99",),
        Unit.SECONDS,
        0.1,
        3,
    ),
    Meter(
        Resource.HOST_CPU,
        "utilisation",
        ("system.cpu.utilization", "system.cpu.time"),
        Unit.SHARE,
        0.9,
        1.3,
        only=_BUSY,
        is_part=True,
    ),
    Meter(
        Resource.MEMORY,
        "share of the limit",
        (
            "k8s.container.memory_limit_utilization",
            "k8s.pod.memory_limit_utilization",
            "k8s.container.memory.limit.utilization",
        ),
        Unit.SHARE,
        0.95,
        1.1,
    ),
    Meter(
        Resource.MEMORY,
        "share of the limit",
        ("container.memory.working_set", "container.memory.usage.total"),
        Unit.SHARE,
        0.95,
        1.1,
        totals=(
            "k8s.container.memory.limit.current",
            *("k8s.container.memory_limit", "k8s.container.memory.limit"),
            "container.memory.usage.limit",
        ),
    ),
    Meter(
        Resource.MEMORY,
        "long-lived heap after collections",
        ("jvm.memory.usage.after.gc",),
        Unit.SHARE,
        0.6,
    ),
    Meter(
        Resource.MEMORY,
        "heap after collections",
        ("jvm.memory.used_after_last_gc",),
        Unit.SHARE,
        0.6,
        only=(("jvm.memory.type",), "heap"),
        totals=("jvm.memory.limit",),
    ),
    Meter(
        Resource.MEMORY,
        "usage",
        (
            *("process.memory.usage", "dotnet.process.memory.working_set"),
            *("k8s.pod.memory.working_set", "go.memory.used", "v8js.memory.heap.used"),
            *("container.memory.working_set", "container.memory.usage.total"),
        ),
        Unit.BYTES,
        200e6,
        3,
    ),
    Meter(
        Resource.THREADS,
        "blocked threads",
        ("jvm.thread.count", "jvm.threads.states"),
        Unit.COUNT,
        2,
        3,
        only=(("jvm.thread.state", "state"), "blocked"),
    ),
    Meter(
        Resource.THREADS,
        "request threads in use",
        ("tomcat.threads.busy",),
        Unit.SHARE,
        0.99,
        totals=("tomcat.threads.config.max",),
        is_maximum=True,
    ),
    Meter(
        Resource.THREADS,
        "count",
        (
            *("process.thread.count", "process.threads", "jvm.thread.count"),
            *("go.goroutine.count", "process.runtime.go.goroutines"),
            "jvm.threads.live",
        ),
        Unit.COUNT,
        30,
        2,
    ),
    Meter(
        Resource.THREADS,
        "queued work items",
        ("dotnet.thread_pool.queue.length",),
        Unit.COUNT,
        10,
        3,
    ),
)

INCREASES: Final = frozenset(
    name for each in METERS if each.unit is Unit.INCREASE for name in each.names
)

METER_NAMES: Final = frozenset(
    name for each in METERS for name in (*each.names, *each.totals)
)
