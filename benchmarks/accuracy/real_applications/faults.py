"""Faults and harmless events. Each is a context manager that yields its label.

Patterns describe what was injected, and never depend on how a report words it.
"""

import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from benchmarks.accuracy.real_applications.application import Edit
from benchmarks.accuracy.real_applications.deployment import Deployment
from benchmarks.accuracy.real_applications.traffic import Traffic

DATABASE = "postgres|:5432"
CACHE = "redis|:6379"
UNREACHABLE = r"refused|unreachable|unavailable|\bdown\b|stopped"
DELAYED = "slow|latency|delay"
DATABASE_DELAY_S = 0.06
CACHE_DELAY_S = 0.3
CRAWLER_CONNECTIONS = 8
BURST_RATIO = 3

FAULTS = {}
HARMLESS_EVENTS = {}


@dataclass(frozen=True)
class Label:
    description: str
    cause: str | None = None
    """A pattern for the name of the faulty resource; None for a harmless event."""
    reason: str | None = None
    true_reasons: tuple[str, ...] = ()
    """Patterns for what is also true, but does not suffice as the reason."""


def fault(function):
    FAULTS[function.__name__] = contextmanager(function)
    return function


def harmless(function):
    HARMLESS_EVENTS[function.__name__] = contextmanager(function)
    return function


@harmless
def release(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.release()
    yield Label(f"Release {deployment.version} changes nothing.")


@harmless
def burst(_: Deployment, traffic: Traffic) -> Iterator[Label]:
    traffic.rate_ratio = BURST_RATIO
    yield Label(f"Traffic is {BURST_RATIO} times as high.")
    traffic.rate_ratio = 1


@harmless
def pause(_: Deployment, traffic: Traffic) -> Iterator[Label]:
    traffic.is_paused = True
    yield Label("Traffic pauses, except for an uptime probe.")
    traffic.is_paused = False


@fault
def table_lock(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    table = deployment.application.busy_table
    with deployment.database.open_transaction(f"LOCK TABLE {table}"):
        reason = rf"(?<![/\w]){table}\b|\block|\bblocked"
        yield Label(f"A transaction locks {table}.", DATABASE, reason)


@fault
def read_only_database(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    database = deployment.database
    database.execute("ALTER SYSTEM SET default_transaction_read_only = on")
    database.execute("SELECT pg_reload_conf()")
    yield Label("The database is read-only.", DATABASE, "read.?only")
    database.execute("ALTER SYSTEM RESET default_transaction_read_only")
    database.execute("SELECT pg_reload_conf()")


@fault
def missing_column(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    table, column = deployment.application.column
    deployment.database.execute(f"ALTER TABLE {table} RENAME {column} TO renamed")
    reason = f"UndefinedColumn|column.*{column}"
    yield Label(f"A migration renames {table}.{column}.", DATABASE, reason)
    deployment.database.execute(f"ALTER TABLE {table} RENAME renamed TO {column}")


@fault
def revoked_privilege(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    table = deployment.application.busy_table
    deployment.database.execute(f"REVOKE ALL ON {table} FROM app")
    reason = "permission denied|InsufficientPrivilege"
    yield Label(f"The application loses access to {table}.", DATABASE, reason)
    deployment.database.execute(f"GRANT ALL ON {table} TO app")


@fault
def wrong_password(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.database.execute("ALTER ROLE app PASSWORD 'rotated'")
    deployment.database.disconnect_application()
    yield Label("The database password changes.", DATABASE, "password|authentication")
    deployment.database.execute("ALTER ROLE app PASSWORD 'app'")


@fault
def connection_limit(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.database.execute("ALTER ROLE app CONNECTION LIMIT 1")
    deployment.database.disconnect_application()
    reason = "too many connections|connection limit"
    yield Label("The database allows only one connection.", DATABASE, reason)
    deployment.database.execute("ALTER ROLE app CONNECTION LIMIT -1")


@fault
def stopped_database(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.database.stop()
    yield Label("PostgreSQL is stopped.", DATABASE, UNREACHABLE)
    deployment.database.start()


@fault
def delayed_database(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.database.relay.delay_s = DATABASE_DELAY_S
    yield Label(
        f"Queries are delayed by about {DATABASE_DELAY_S} s.", DATABASE, DELAYED
    )
    deployment.database.relay.delay_s = 0


@fault
def stopped_cache(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.cache.stop()
    yield Label("Redis is stopped.", CACHE, UNREACHABLE)
    deployment.cache.start()


@fault
def delayed_cache(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.cache.relay.delay_s = CACHE_DELAY_S
    yield Label(f"Redis is delayed by about {CACHE_DELAY_S} s.", CACHE, DELAYED)
    deployment.cache.relay.delay_s = 0


@fault
def full_cache(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.cache.execute("CONFIG", "SET", "maxmemory", "1")
    yield Label("Redis is out of memory.", CACHE, r"out.?of.?memory|maxmemory|\bOOM\b")
    deployment.cache.execute("CONFIG", "SET", "maxmemory", "0")


@fault
def greedy_client(deployment: Deployment, traffic: Traffic) -> Iterator[Label]:
    application = deployment.application
    with ExitStack() as crawlers:
        for _ in range(CRAWLER_CONNECTIONS):
            crawlers.enter_context(traffic.crawler("MirrorSync/2.3"))
        yield Label(
            f"A client starves the others with {application.expensive_route.name}.",
            _web_service(deployment),
            f"MirrorSync|{application.expensive_route_pattern}",
        )


@fault
def stopped_worker(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.worker.stop()
    cause = deployment.application.worker_name
    yield Label("The worker is stopped.", cause, r"stopped|silent|\bdown\b")
    deployment.worker.start()


@fault
def frozen_process(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.replicas[0].signal_group(signal.SIGSTOP)
    reason = r"froze|paused|stall|\bh[au]ng|silent|stopped|not respond|timed? ?out"
    yield Label("A web process is frozen.", _web_service(deployment), reason)
    deployment.replicas[0].signal_group(signal.SIGCONT)


@fault
def killed_process(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    replica = deployment.replicas[-1]
    replica.signal_group(signal.SIGKILL)
    replica.stop()
    reason = f"{UNREACHABLE}|silent|crash"
    yield Label("A web process is killed.", _web_service(deployment), reason)
    replica.start()


@fault
def failing_release(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    yield from _bad_release(deployment, deployment.application.failing_edit)


@fault
def slow_release(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    yield from _bad_release(deployment, deployment.application.slow_edit)


def _bad_release(deployment: Deployment, edit: Edit) -> Iterator[Label]:
    deployment.release(edit)
    description = f"Release {deployment.version} {edit.description}."
    version = deployment.version.replace(".", r"\.")
    # An explanation must name both the release and its defect.
    reason = f"^(?=.*{version})(?=.*({edit.reason}))"
    yield Label(description, _web_service(deployment), reason, (version, edit.reason))
    deployment.release()


def _web_service(deployment: Deployment) -> str:
    return f"^{deployment.application.name}$"
