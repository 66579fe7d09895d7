"""The spans of redis-py's clients for a real cluster, which has one node."""

import shutil
import socket
import subprocess

import pytest
import redis

from interop.run.environments import ZEROSTATE, install, received_spans, run_in
from kit.export.receiver import Receiver
from kit.processes.requirements import cannot_run

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

# The node announces another spelling of this address, which the clients then connect to.
PROGRAM = """
import asyncio, os, redis, redis.asyncio
address = dict(host="127.1", port=int(os.environ["PORT"]))

client = redis.RedisCluster(**address)
print(client.set("a", 1), client.pipeline().incr("a").get("a").execute())
try:
    client.pipeline().lpop("a").execute()
except redis.ResponseError:
    print("wrong type")

async def main():
    async with redis.asyncio.RedisCluster(**address) as client:
        print(await client.append("a", 0), await client.pipeline().decr("a").execute())
asyncio.run(main())
"""


@pytest.fixture
def port(tmp_path):
    if not (program := shutil.which("redis-server")):
        cannot_run("redis", "Redis is not installed (apt-get install redis-server)")
    with (
        socket.create_server(("127.0.0.1", 0)) as first,
        socket.create_server(("127.0.0.1", 0)) as second,
    ):
        port, bus_port = first.getsockname()[1], second.getsockname()[1]
    options = (
        f"--bind 127.0.0.1 --port {port} --cluster-enabled yes"
        f" --cluster-port {bus_port} --cluster-announce-ip 127.0.0.1"
    )
    command = [program, *options.split(), "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE) as server:
        try:
            assert any(b"ready to accept" in line.lower() for line in server.stdout)
            with redis.Redis("127.0.0.1", port) as node:
                node.execute_command("CLUSTER ADDSLOTSRANGE", 0, 16383)
            assert any(b"state changed: ok" in line for line in server.stdout)
            yield port
        finally:
            server.kill()


@pytest.mark.parametrize(
    ("conventions", "keys"),
    [
        ("", ("db.system", "net.peer.name", "net.peer.port")),
        ("database,http", ("db.system.name", "server.address", "server.port")),
    ],
)
def test_commands_and_pipelines_have_the_system_and_the_configured_address(
    conventions, keys, port, tmp_path
):
    (tmp_path / "job.py").write_text(PROGRAM)
    with Receiver() as receiver:
        done = run_in(
            install("workers"),
            tmp_path,
            [ZEROSTATE, "run", "job.py"],
            receiver,
            PORT=str(port),
            OTEL_SEMCONV_STABILITY_OPT_IN=conventions,
        )

    assert done.stdout == "True [2, b'2']\nwrong type\n2 [19]\n", done.stderr
    peers = {}
    for _, span in received_spans(receiver):
        values = {
            pair.key: pair.value.string_value or pair.value.int_value
            for pair in span.attributes
        }
        peers[span.name] = tuple(map(values.get, keys))
    names = "SET", "INCRBY GET", "LPOP", "APPEND", "DECRBY"
    assert [peers.get(name) for name in names] == [("redis", "127.1", port)] * 5
