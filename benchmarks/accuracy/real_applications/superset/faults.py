"""Faults of Superset's job system."""

import signal
from collections.abc import Iterator

from benchmarks.accuracy.real_applications.deployment import Deployment
from benchmarks.accuracy.real_applications.faults import (
    DATABASE,
    UNREACHABLE,
    Label,
    fault,
)
from benchmarks.accuracy.real_applications.traffic import Traffic

WAREHOUSE = f"{DATABASE}|warehouse"
BACKLOG = r"queue|backlog|\bwait|not (been )?(consumed|processed|started)"
REVENUE_VIEW = (
    "CREATE OR REPLACE VIEW store_revenue AS SELECT store, amount FROM orders"
)


@fault
def killed_worker(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.worker.signal_group(signal.SIGKILL)
    deployment.worker.stop()
    cause, reason = deployment.application.worker_name, f"{UNREACHABLE}|silent|crash"
    yield Label("The worker is killed.", cause, reason, (BACKLOG,))
    deployment.worker.start()


@fault
def frozen_worker(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.worker.signal_group(signal.SIGSTOP)
    cause = deployment.application.worker_name
    reason = r"froze|paused|stall|\bh[au]ng|silent|stopped|not respond"
    yield Label("The worker is frozen.", cause, reason, (BACKLOG,))
    deployment.worker.signal_group(signal.SIGCONT)


@fault
def warehouse_lock(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    with deployment.database.open_transaction("LOCK TABLE shipments", "warehouse"):
        description = "A transaction locks shipments, which only jobs read."
        yield Label(description, WAREHOUSE, r"shipments|\block|\bblocked", (BACKLOG,))


@fault
def missing_warehouse_table(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.database.execute("ALTER TABLE refunds RENAME TO returns", "warehouse")
    description = "A migration renames refunds, which only jobs read."
    yield Label(description, WAREHOUSE, "UndefinedTable|refunds.*does not exist")
    deployment.database.execute("ALTER TABLE returns RENAME TO refunds", "warehouse")


@fault
def slow_warehouse_view(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    # Sleeping stands for a slow remote table, and leaves the host's CPU idle.
    slow_view = f"{REVENUE_VIEW} WHERE (SELECT pg_sleep(3 + 2 * random())::text) = ''"
    deployment.database.execute(slow_view, "warehouse")
    description = "The view store_revenue, which only jobs read, takes about 4 s."
    yield Label(description, WAREHOUSE, "store_revenue", (BACKLOG,))
    deployment.database.execute(REVENUE_VIEW, "warehouse")
