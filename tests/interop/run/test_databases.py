"""Differential tests of the bundled instrumentations of PyMongo and mysqlclient."""

import getpass
import os
import shutil
import subprocess
import tempfile
import threading
from contextlib import contextmanager

import pytest

from interop.run.environments import received_spans
from interop.run.test_bundled import CLIENT, compare
from kit.processes.requirements import cannot_run

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

PYMONGO = """
import asyncio, os, pymongo, urllib.parse
url = "mongodb://" + urllib.parse.quote_plus(os.environ["SOCKET"])
with pymongo.MongoClient(url) as client:
    items = client.shop.items
    print(items.insert_many([{"_id": n, "code": b"\\xff"} for n in range(3)]))
    print(list(items.find(batch_size=2)))
    print(items.update_one({"_id": 1}, {"$set": {"price": 2}}).modified_count)
    print(items.count_documents({"price": 2}))
    for fail in (lambda: items.insert_one({"_id": 1}), lambda: client.shop.command("missing")):
        try:
            fail()
        except pymongo.errors.OperationFailure as error:
            print(repr(error))
async def main():
    async with pymongo.AsyncMongoClient(url) as client:
        print(await client.shop.items.distinct("price"))
        await client.shop.items.drop()
asyncio.run(main())
"""

MYSQLCLIENT = """
import MySQLdb, MySQLdb.cursors as cursors, os
def attempt(function, *args):
    try:
        print(function(*args))
    except Exception as error:
        print(type(error))
with MySQLdb.connect(unix_socket=os.environ["SOCKET"]) as connection:
    print(isinstance(connection, MySQLdb.connections.Connection))
    cursor = connection.cursor()
    cursor.execute("CREATE DATABASE shop")
    connection.select_db("shop")
    cursor.execute(b"CREATE TABLE items (id int)")
    print(cursor.executemany("INSERT INTO items VALUES (%s)", [(1,), (2,), (3,)]))
    connection.commit()
    for kind in (cursors.Cursor, cursors.DictCursor, cursors.SSCursor):
        with connection.cursor(kind) as rows:
            rows.execute("SELECT id FROM items WHERE id > %s", args=(0,))
            print(isinstance(rows, kind), rows.fetchone())
            attempt(next, rows)
            print(list(rows))
    attempt(cursor.execute, "SELECT missing")
    cursor.execute("DROP DATABASE shop")
    attempt(lambda: cursor.execute(query="SELECT 1"))
    attempt(cursor.execute, "/* only a comment */")
    attempt(cursor.execute, "")
"""


@pytest.fixture
def folder():
    # pytest's directories may be too long for the path of a Unix socket.
    with tempfile.TemporaryDirectory() as path:
        yield path


@contextmanager
def serving(name, *options):
    """Run a database server, and wait until it logs that it accepts connections."""
    program = shutil.which(name) or shutil.which(name, path="/usr/sbin")
    if program is None:
        cannot_run(name, f"{name} is not installed")
    with subprocess.Popen(
        [program, *options],
        env={"PATH": os.defpath},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as server:
        # A full pipe would block the server.
        drain = threading.Thread(target=server.stdout.read)
        try:
            log = []
            for line in server.stdout:
                if "for connections" in line:
                    break
                log.append(line)
            else:
                pytest.fail("".join(log))
            drain.start()
            yield
        finally:
            server.kill()
            if drain.is_alive():
                drain.join()


def client_spans(receiver):
    return [span for _, span in received_spans(receiver) if span.kind == CLIENT]


def test_pymongo_is_unchanged_and_each_command_has_one_span(folder, tmp_path):
    socket = f"{folder}/server.sock"
    options = [f"--dbpath={folder}", f"--bind_ip={socket}", "--nounixsocket"]
    with serving("mongod", *options):
        receiver = compare("pymongo", tmp_path, PYMONGO, SOCKET=socket)

    commands = [span.name.rpartition(".")[2] for span in client_spans(receiver)]
    assert [name for name in commands if name != "endSessions"] == [
        *("insert", "find", "getMore", "update", "aggregate"),
        *("insert", "missing", "distinct", "drop"),
    ]


def test_mysqlclient_is_unchanged_and_each_statement_has_one_span(folder, tmp_path):
    socket = f"{folder}/server.sock"
    options = [
        *("--no-defaults", "--skip-networking", "--skip-grant-tables"),
        *(f"--datadir={folder}", f"--socket={socket}", f"--user={getpass.getuser()}"),
    ]
    with serving("mariadbd", *options):
        receiver = compare("mysqlclient", tmp_path, MYSQLCLIENT, SOCKET=socket)

    spans = client_spans(receiver)
    failed = [s for s in spans if s.status.code == s.status.STATUS_CODE_ERROR]
    assert (len(spans), len(failed)) == (11, 2)
