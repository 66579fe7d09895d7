"""Differential test: a recording has the statements that PostgreSQL has logged."""

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections import Counter
from pathlib import Path

import pytest

from interop.run.environments import ZEROSTATE, install, run_in
from interop.run.queries import QUERIES
from kit.processes.requirements import cannot_run

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

SCHEMA = """
CREATE TABLE case_copy (id int)
CREATE FUNCTION case_function() RETURNS int RETURN 1
"""


@pytest.fixture(scope="module")
def environment():
    return install("drivers")


@pytest.fixture(scope="module")
def server():
    """Yield the directory with the Unix socket and the log of a new PostgreSQL."""
    found = shutil.which("initdb") or max(
        Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None
    )
    if found is None:
        cannot_run(
            "postgresql", "PostgreSQL is not installed (apt-get install postgresql)"
        )
    # It refuses to run as root, and another user cannot enter pytest's directories.
    user = "nobody" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)

        def call(name, *arguments, text=""):
            command = [Path(found).resolve().with_name(name), *arguments]
            subprocess.run(
                command,
                cwd=folder,
                env={"PGDATA": "data", "PATH": os.defpath},
                user=user,
                input=text,
                text=True,
                check=True,
            )

        call("initdb", "--no-sync", "--no-locale", "-Atrust", "-Upostgres", "-EUTF8")
        call("postgres", "--single", "postgres", text=SCHEMA)
        options = f"-c listen_addresses= -c log_statement=all -k {folder}"
        call("pg_ctl", "start", "-l", "log", "-o", options)
        try:
            yield Path(folder)
        finally:
            call("pg_ctl", "stop", "-m", "immediate")


def cases(statements):
    """Count the statements by the last case that each names."""
    return Counter(n for text in statements for n in re.findall(r"case_\w+", text)[-1:])


def record(environment, server, directory, source, **variables):
    """Return the statements of the log and those of the spans."""
    (directory / "job.py").write_text(source)
    start = (server / "log").stat().st_size
    command = [ZEROSTATE, "run", "--output", "run.jsonl", "job.py"]
    variables |= {"PGHOST": str(server), "PGUSER": "postgres"}
    done = run_in(environment, directory, command, **variables)
    assert (done.returncode, done.stderr) == (0, "")
    log = (server / "log").read_bytes()[start:].decode()
    return re.findall(r"LOG: +(?:statement|execute [^:]*): (.*)", log), [
        pair["value"].get("stringValue", "")
        for line in (directory / "run.jsonl").read_text().splitlines()
        for block in json.loads(line)["resourceSpans"]
        for scope in block["scopeSpans"]
        for span in scope["spans"]
        for pair in span.get("attributes", ())
        if pair["key"] in {"db.statement", "db.query.text"}
    ]


@pytest.mark.parametrize("conventions", ["", "database"])
@pytest.mark.parametrize("name", QUERIES)
def test_each_logged_statement_has_one_span(
    name, conventions, environment, server, tmp_path
):
    variables = {"OTEL_SEMCONV_STABILITY_OPT_IN": conventions}
    logged, traced = record(environment, server, tmp_path, QUERIES[name], **variables)

    assert cases(traced) == cases(logged) != {}


OWN_INSTRUMENTATION = """
import {0}
from opentelemetry.instrumentation.{0} import {1}Instrumentor as Instrumentor
early, chosen = {0}.connect(""), {0}.connect("")
Instrumentor().instrument_connection(chosen).cursor().execute("SELECT 1 AS case_chosen")
Instrumentor().instrument(enable_commenter=True)
early.cursor().execute("SELECT 1 AS case_early")
{0}.connect("").cursor().execute("SELECT 1 AS case_late")
"""


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_program_that_applies_the_instrumentation_gets_no_duplicates(
    driver, environment, server, tmp_path
):
    source = OWN_INSTRUMENTATION.format(driver, driver.title())
    logged, traced = record(environment, server, tmp_path, source)

    assert cases(traced) == cases(logged)
    assert "traceparent" in logged[-1]


SERVER_CURSORS = """
import asyncio, psycopg, psycopg2
SLOW = "SELECT pg_sleep(0.1) FROM generate_series(1, 2)"
for driver in (psycopg, psycopg2):
    for fetch in (list, lambda cursor: cursor.fetchall()):
        with driver.connect("") as connection, connection.cursor("rows") as cursor:
            cursor.execute(SLOW)
            assert len(fetch(cursor)) == 2
async def main():
    async with await psycopg.AsyncConnection.connect("") as db, db.cursor("rows") as cursor:
        await cursor.execute(SLOW)
        assert len([row async for row in cursor]) == 2
asyncio.run(main())
"""


def test_span_of_a_server_side_cursor_includes_fetching(environment, server, tmp_path):
    record(environment, server, tmp_path, SERVER_CURSORS)

    durations_ns = [
        int(span["endTimeUnixNano"]) - int(span["startTimeUnixNano"])
        for line in (tmp_path / "run.jsonl").read_text().splitlines()
        for block in json.loads(line)["resourceSpans"]
        for scope in block["scopeSpans"]
        for span in scope["spans"]
        if span["name"] == "SELECT"
    ]
    assert len(durations_ns) == 5
    assert min(durations_ns) >= 200_000_000
