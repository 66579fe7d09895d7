"""The servers that all applications share: PostgreSQL, RabbitMQ and the rates service."""

import json
import os
import signal
import socket
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from benchmarks.accuracy.real_applications.application import HOST
from benchmarks.accuracy.real_applications.infrastructure import Database
from benchmarks.accuracy.real_applications.processes import Process, is_listening
from conformance.recorder.building import BROKER_DIR
from conformance.scenario import RATES_PORT, TABLE_ROWS
from conformance.setups import BUILD_DIR

LOG_DIR = BUILD_DIR / "logs"
BROKER_PORT = 5672
PORT_MAPPER_PORT = 4369
ACCOUNT = "app"
MAX_CONNECTIONS = 500
"""Enough for the connection pools of all setups."""

SCHEMA = f"""
    SET ROLE {ACCOUNT};
    CREATE TABLE items (id integer PRIMARY KEY, name text NOT NULL);
    CREATE TABLE orders (id integer PRIMARY KEY, item_id integer NOT NULL);
    INSERT INTO items SELECT n, 'item ' || n FROM generate_series(1, {TABLE_ROWS}) n;
    INSERT INTO orders SELECT id, id FROM items;
"""


@contextmanager
def shared_servers(virtual_hosts: list[str]) -> Iterator[None]:
    LOG_DIR.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as name, ExitStack() as running:
        directory = Path(name)
        # PostgreSQL runs as another user.
        directory.chmod(0o755)
        database = _database(directory / "postgres")
        for process in (database.process, *_broker(directory, virtual_hosts)):
            running.callback(process.stop)
            process.start()
        database.create()
        database.execute(SCHEMA)
        # The kernel accepts the calls to the rates service, and nothing responds.
        with socket.create_server((HOST, RATES_PORT), backlog=MAX_CONNECTIONS):
            yield


def _database(directory: Path) -> Database:
    database = Database(directory, LOG_DIR)
    (directory / "pg_hba.conf").write_text(
        f"local all all trust\nhost all all {HOST}/32 trust\n"
    )
    # With another time zone, Django sends an extra statement on each connection.
    (directory / "postgresql.auto.conf").write_text(
        f"max_connections = {MAX_CONNECTIONS}\ntimezone = 'UTC'\n"
    )
    return database


def _broker(directory: Path, virtual_hosts: list[str]) -> list[Process]:
    definitions, config = directory / "definitions.json", directory / "rabbitmq.conf"
    definitions.write_text(json.dumps(_definitions(virtual_hosts)))
    config.write_text(f"load_definitions = {definitions}\n")
    environment = {
        "PATH": f"{BROKER_DIR}/bin:{os.defpath}",
        "HOME": directory,
        "LANG": "C.UTF-8",
        "RABBITMQ_NODENAME": "rabbit@localhost",
        "RABBITMQ_CONFIG_FILE": config,
        "RABBITMQ_MNESIA_BASE": directory / "rabbitmq",
        "RABBITMQ_ENABLED_PLUGINS_FILE": directory / "plugins",
        "RABBITMQ_LOGS": "-",
    }
    # RabbitMQ would otherwise start Erlang's port mapper as a daemon, which outlives it.
    programs = {"epmd": PORT_MAPPER_PORT, "rabbitmq-server": BROKER_PORT}
    return [
        Process(
            [BROKER_DIR / "bin" / program],
            LOG_DIR / "rabbitmq.log",
            is_ready=lambda port=port: is_listening(port),
            stop_signal=signal.SIGKILL,
            env=environment,
        )
        for program, port in programs.items()
    ]


def _definitions(virtual_hosts: list[str]) -> dict:
    permission = {"user": ACCOUNT, "configure": ".*", "read": ".*", "write": ".*"}
    queue = {"name": "emails", "durable": True, "auto_delete": False, "arguments": {}}
    return {
        "users": [{"name": ACCOUNT, "password": ACCOUNT, "tags": []}],
        "vhosts": [{"name": name} for name in virtual_hosts],
        "permissions": [permission | {"vhost": name} for name in virtual_hosts],
        "queues": [queue | {"vhost": name} for name in virtual_hosts],
    }
