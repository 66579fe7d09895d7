"""Faults that only the recordings of I Hate Money have."""

from collections.abc import Iterator

from benchmarks.accuracy.real_applications.application import HOST
from benchmarks.accuracy.real_applications.deployment import Deployment
from benchmarks.accuracy.real_applications.faults import CACHE, DATABASE, Label, fault
from benchmarks.accuracy.real_applications.traffic import Traffic

CLOSED_PORT = 16380


@fault
def row_locks(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    with deployment.database.open_transaction("UPDATE bill SET what = trim(what)"):
        reason = r"(?<![/\w])bill\b|\block|\bblocked"
        yield Label("An uncommitted update locks the rows of bill.", DATABASE, reason)


@fault
def stale_sequence(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    database = deployment.database
    database.execute(
        "INSERT INTO transaction (id)"
        " SELECT last_value + generate_series(10, 1000) FROM transaction_id_seq;"
        " SELECT setval('transaction_id_seq', last_value + 10) FROM transaction_id_seq"
    )
    reason = "duplicate|unique.?(violation|constraint)|already exists|sequence"
    yield Label("An import leaves a sequence behind its table.", DATABASE, reason)
    database.execute("SELECT setval('transaction_id_seq', max(id)) FROM transaction")


@fault
def demoted_cache(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.cache.execute("REPLICAOF", HOST, str(CLOSED_PORT))
    yield Label("A failover makes Redis a read-only replica.", CACHE, "read.?only")
    deployment.cache.execute("REPLICAOF", "NO", "ONE")


@fault
def full_disk(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    link = deployment.site_dir / "full"
    link.symlink_to("/dev/full")
    log = link.replace(deployment.site_dir / "audit.log")
    reason = "no space|ENOSPC|Errno 28|disk (is )?full|full disk|out of (disk|space)"
    yield Label("The disk of the audit log is full.", "^ihatemoney$", reason)
    log.unlink()
