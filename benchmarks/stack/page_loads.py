"""The response time of the main pages of a busy stack, and the CPU time of their viewers.

    python -m benchmarks.stack.page_loads [--against CHECKOUT] [--phase-s 60]

Both stacks receive the traffic of `soak.py` at the same time. After two phases without a viewer,
each page is opened, with its default range and then with six hours. Then one viewer and ten
viewers keep the overview open, on one stack at a time.
"""

import argparse
import sys
import time
from collections import defaultdict
from pathlib import Path

from benchmarks.stack.soak import CONNECTIONS, memory_mb, stacks, viewers
from benchmarks.support.pages import PAGES, load_page
from benchmarks.support.servers import Server, cpu_s
from benchmarks.support.steady_traffic import Run, traffic

BACKLOG_S = 150
"""The run starts with this much past traffic, at full speed."""

SETTLING_S = 45


def cpu_shares(servers: list[Server], length_s: float) -> list[float]:
    before_s, start_s = [cpu_s(each.pid) for each in servers], time.monotonic()
    time.sleep(length_s)
    elapsed_s = time.monotonic() - start_s
    return [
        (cpu_s(each.pid) - used_s) / elapsed_s
        for each, used_s in zip(servers, before_s, strict=True)
    ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--phase-s", type=int, default=60)
    arguments = parser.parse_args()
    checkouts = [None, arguments.against] if arguments.against else [None]
    rows = defaultdict(list)
    with stacks(checkouts) as servers:
        run = Run(servers, connections=CONNECTIONS)
        with traffic(run, BACKLOG_S):
            time.sleep(SETTLING_S)
            start_s, before_spans = time.monotonic(), run.spans
            rows["cores without a viewer"] = cpu_shares(servers, 2 * arguments.phase_s)
            for server in servers:
                for page in PAGES:
                    rows[f"opening {page} (s)"].append(load_page(run, server, page))
            for server in servers:
                for count in (1, 10):
                    with viewers(run, server, count, ["overview"]):
                        [share] = cpu_shares([server], arguments.phase_s)
                    rows[f"cores with {count} viewer(s)"].append(share)
            for page in PAGES:
                for server in servers:
                    time_s = load_page(run, server, page, hours=6)
                    rows[f"opening {page}, 6 hours (s)"].append(time_s)
            rate = (run.spans - before_spans) / (time.monotonic() - start_s)
        rows["peak memory (MB)"] = [memory_mb(each.pid, "VmHWM") for each in servers]
    print(f"{'':36} {'this':>8} {'other':>8} {'ratio':>8}")
    for name, values in rows.items():
        ratios = [values[0] / other for other in values[1:]]
        print(f"{name:36}", *(f"{each:8.2f}" for each in [*values, *ratios]))
    print(f"{rate:,.0f} spans per second")
    print(f"{len(run.failures)} failed requests", *run.failures[:10], sep="\n")
    return int(bool(run.failures))


if __name__ == "__main__":
    sys.exit(main())
