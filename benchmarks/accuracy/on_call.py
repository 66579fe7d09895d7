"""Notifications during a live hour: `python -m benchmarks.accuracy.on_call DIRECTORY --seed N`.

The shop's fault laboratory exports to a stack that notifies a webhook. The stack is killed and
restarted while an incident is open, and later the webhook fails for five minutes. DIRECTORY
keeps the telemetry and the notifications; without `--seed`, they are scored again.

A fault is right if it has exactly one opening and one resolution. Updates of such an incident
are counted separately, and every other notification is noise.
"""

import argparse
import json
import socket
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from contextlib import closing
from datetime import datetime
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).parents[2]
sys.path.insert(0, str(ROOT / "examples" / "shop"))

from cluster import Cluster  # noqa: E402  # needs the path above
from faults import plan  # noqa: E402  # needs the path above
from install import check_prerequisites, install  # noqa: E402  # needs the path above
from laboratory import play  # noqa: E402  # needs the path above

FAULTS = 12
REST_S = 170
"""The time after each fault, which makes the run last an hour."""

RESTART_AFTER_S = 900
OUTAGE_AFTER_S = 2_100
OUTAGE_S = 300
SLACK_S = 20


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:  # the standard library's naming
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        is_up = not self.server.is_down
        if is_up:
            [alert] = body["alerts"]
            with self.server.log.open("a") as log:
                print(json.dumps(alert | {"received": time.time()}), file=log)
            if alert["annotations"].get("event") == "opened":
                self.server.opened.set()
        self.send_response(HTTPStatus.OK if is_up else HTTPStatus.SERVICE_UNAVAILABLE)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Stack:
    """A stack that keeps its OTLP port when it is restarted."""

    def __init__(self, directory: Path, webhook_port: int) -> None:
        self.directory = directory
        alerts = directory / "alerts.yaml"
        alerts.write_text(f"webhook: http://127.0.0.1:{webhook_port}\n")
        with socket.create_server(("127.0.0.1", 0)) as unused:
            self.port = unused.getsockname()[1]
        self.command = [
            *(sys.executable, "-m", "zerostate.stack", "--alerts", alerts),
            *("--data", directory / "stack", "--otlp-http", str(self.port)),
            *("--otlp-grpc", "0", "--ui", "0", "--ready-json"),
        ]
        self.start()

    def start(self) -> None:
        with (self.directory / "stack.log").open("a") as log:
            self.process = subprocess.Popen(
                self.command, stdout=subprocess.PIPE, stderr=log
            )
        print(json.loads(self.process.stdout.readline())["ui"], flush=True)

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()


def disturb(stack: Stack, receiver: ThreadingHTTPServer) -> None:
    outage_s = time.time() + OUTAGE_AFTER_S
    time.sleep(RESTART_AFTER_S)
    receiver.opened.clear()
    receiver.opened.wait()
    time.sleep(5)
    stack.close()
    stack.start()
    time.sleep(max(0, outage_s - time.time()))
    receiver.is_down = True
    time.sleep(OUTAGE_S)
    receiver.is_down = False


def record(directory: Path, seed: int, build_dir: Path) -> None:
    check_prerequisites()
    install(build_dir)
    directory.mkdir(parents=True)
    events = plan(seed, FAULTS)
    # Each fault is followed by a benign event.
    events[2::2] = [each._replace(quiet_s=REST_S) for each in events[2::2]]
    receiver = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    receiver.log, receiver.is_down = directory / "notifications.jsonl", False
    receiver.opened = threading.Event()
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    with (
        closing(Stack(directory, receiver.server_port)) as stack,
        TemporaryDirectory(prefix="zerostate-shop-") as data_dir,
    ):
        threading.Thread(target=disturb, args=(stack, receiver), daemon=True).start()
        endpoint = f"http://127.0.0.1:{stack.port}"
        shop = Cluster(build_dir, Path(data_dir), endpoint, directory / "logs")
        with closing(shop):
            # The last resolution needs traffic that continues.
            rest = events[-2]._replace(quiet_s=REST_S)
            labels, _ = play(shop, seed, [*events, rest])
    (directory / "labels.json").write_text(json.dumps(labels, indent=1))


def score(directory: Path) -> None:
    faults = json.loads((directory / "labels.json").read_text())["incidents"]
    subjects = defaultdict(list)
    for line in (directory / "notifications.jsonl").read_text().splitlines():
        alert = json.loads(line)
        subjects[alert["labels"]["alertname"], alert["labels"]["id"]].append(alert)
    right = updates = 0
    for fault in faults:
        own = [
            key
            for key, (first, *_) in subjects.items()
            if key[0] == "ZeroStateIncident"
            and fault["start"] - SLACK_S
            <= datetime.fromisoformat(first["startsAt"]).timestamp()
            <= fault["end"]
        ]
        alerts = subjects.pop(own[0]) if own else []
        events = Counter(each["annotations"]["event"] for each in alerts)
        right += events["opened"] == events["closed"] == 1
        updates += events["worsened"] + events["revised"]
        print(f"{fault['kind']}: {fault['description']}")
        for each in alerts:
            delay_s, text = each["received"] - fault["start"], each["annotations"]
            print(f"  {delay_s:4.0f} s {text['event']:9} {text['summary']}")
    noise = [each for alerts in subjects.values() for each in alerts]
    for each in noise:
        print("noise:", each["startsAt"], each["annotations"]["summary"])
    print(f"{right} of {len(faults)} right; {updates} updates; {len(noise)} noise")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("directory", type=Path)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--build-dir", type=Path, default=ROOT / "build" / "shop")
    arguments = parser.parse_args()
    directory = arguments.directory.absolute()
    if arguments.seed is not None:
        record(directory, arguments.seed, arguments.build_dir.absolute())
    score(directory)


if __name__ == "__main__":
    main()
