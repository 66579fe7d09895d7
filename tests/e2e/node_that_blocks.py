"""Node with a blockable event loop: ``python node_that_blocks.py CONFIG``.

Prints its health URL, reads a number of seconds from stdin, blocks the loop for that
long, and prints a line when it resumes.
"""

import json
import sys
import time
from pathlib import Path

import trio

from zerostate.node import app
from zerostate.node.config import NodeConfig


async def block_on_request(ready: app.ReadyInfo) -> None:
    emit(json.dumps({"ops": ready.ops_url}))
    seconds = float(await trio.to_thread.run_sync(sys.stdin.readline))
    time.sleep(seconds)  # noqa: ASYNC251  # blocks the loop on purpose
    emit("resumed")


def emit(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    trio.run(app.run, NodeConfig.load(Path(sys.argv[1])), block_on_request)
