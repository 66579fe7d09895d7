"""A recording replayed in real time: `python -m benchmarks.stack.small_server LABELS`.

The stack has a memory limit and notifications, and its overview is open in headless Chromium.
With `--against CHECKOUT`, a stack of that code receives the same exports and has its own viewer.
Prints the CPU time and the peak memory after each minute, and finally the notifications.
Exits with 1 if this checkout exceeded the limit.
"""

import argparse
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from playwright.sync_api import sync_playwright

from benchmarks.accuracy.exports import Export, read_telemetry
from benchmarks.accuracy.recordings import read_recording
from benchmarks.stack.soak import memory_mb
from benchmarks.support.incident_api import export
from benchmarks.support.observers import notifying_stack, open_overview
from benchmarks.support.recorded_traffic import MESSAGES, shift_times
from benchmarks.support.servers import Server, cpu_s
from zerostate.units import NS_PER_S


def send(exports: Sequence[Export], shift_s: int, servers: Sequence[Server]) -> None:
    for each in exports:
        message = MESSAGES[each.signal].FromString(each.body)
        shift_times(message, shift_s * NS_PER_S)
        time.sleep(max(0, each.arrival_s + shift_s - time.time()))
        for server in servers:
            export(server, each.signal, message.SerializeToString())


def record(lines: list[str], alert: dict[str, Any]) -> None:
    annotations = alert["annotations"]
    event = annotations.get("event", alert["status"])
    lines.append(f"{time.strftime('%T')} {event}: {annotations['summary']}")


def print_usage(servers: Sequence[Server], refreshes: Sequence[int]) -> None:
    columns = [
        f"{cpu_s(each.pid):6.1f} s {memory_mb(each.pid, 'VmHWM'):4.0f} MB {count:4} refreshes"
        for each, count in zip(servers, refreshes, strict=True)
    ]
    print(time.strftime("%T"), *columns, sep=" | ", flush=True)


def replay(exports: Sequence[Export], shift_s: int, servers: Sequence[Server]) -> None:
    refreshes = [0] * len(servers)

    def count(index: int, request: Any) -> None:
        refreshes[index] += "/api/zs/incidents?" in request.url

    # The overview of an empty stack is a page of instructions, which does not refresh.
    first = next(at for at, each in enumerate(exports) if each.signal == "traces") + 1
    send(exports[:first], shift_s, servers)
    with sync_playwright() as playwright, ThreadPoolExecutor() as pool:
        sending = pool.submit(send, exports[first:], shift_s, servers)
        for index, server in enumerate(servers):
            page = open_overview(playwright, server)
            page.on("request", partial(count, index))
        while not sending.done():
            page.wait_for_timeout(60_000)
            print_usage(servers, refreshes)
        sending.result()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("labels", type=Path)
    parser.add_argument("--limit-mb", type=int, default=300)
    parser.add_argument("--against", type=Path, action="append", default=[])
    parser.add_argument(
        "--past-minutes", type=int, default=0, help="send so many minutes at once"
    )
    arguments = parser.parse_args()
    exports = read_telemetry(read_recording(arguments.labels)).exports
    notifications = {each: [] for each in (None, *arguments.against)}
    limit = {"ZEROSTATE_MEMORY_LIMIT": f"{arguments.limit_mb}MB"}
    with ExitStack() as cleanup:
        servers = [
            cleanup.enter_context(
                notifying_stack(checkout, partial(record, lines), **limit)
            )
            for checkout, lines in notifications.items()
        ]
        # Whole minutes keep each span in its step of detection.
        minutes = int(time.time() - exports[0].arrival_s) // 60
        replay(exports, (minutes - arguments.past_minutes) * 60, servers)
        peak_mb = memory_mb(servers[0].pid, "VmHWM")
    for checkout, lines in notifications.items():
        print(f"\n{checkout or 'this checkout'}:", *lines, sep="\n")
    return int(peak_mb > arguments.limit_mb)


if __name__ == "__main__":
    sys.exit(main())
