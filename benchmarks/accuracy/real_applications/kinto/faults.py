"""Faults that only Kinto's recordings have."""

from collections.abc import Iterator

from benchmarks.accuracy.real_applications.deployment import Deployment
from benchmarks.accuracy.real_applications.faults import CACHE, DATABASE, Label, fault
from benchmarks.accuracy.real_applications.traffic import Traffic


@fault
def slow_trigger(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    deployment.database.execute(
        "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql"
        " AS 'BEGIN PERFORM pg_sleep(0.4 + random() / 2); RETURN NULL; END';"
        " CREATE TRIGGER audit AFTER INSERT ON objects EXECUTE FUNCTION audit()"
    )
    yield Label(
        "A trigger slows inserts into objects.", DATABASE, r"INSERT|\bobjects\b"
    )
    deployment.database.execute("DROP FUNCTION audit CASCADE")


@fault
def cache_password(deployment: Deployment, _: Traffic) -> Iterator[Label]:
    cache, login = deployment.cache, ("--no-auth-warning", "-a", "rotated")
    cache.execute("CONFIG", "SET", "requirepass", "rotated")
    cache.execute(*login, "CLIENT", "KILL", "TYPE", "normal")
    yield Label("Redis requires a password.", CACHE, "authenticat|NOAUTH|password")
    cache.execute(*login, "CONFIG", "SET", "requirepass", "")
