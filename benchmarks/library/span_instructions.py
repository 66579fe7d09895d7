"""Workload whose instructions `span_cost.py` counts with valgrind.

    valgrind --tool=callgrind python -m benchmarks.library.span_instructions NAME URL SPANS

Records SPANS spans with 5 attributes and exports them to URL. Instruction counts barely
depend
on machine load, and the difference between two runs excludes start-up.
"""

import os
import sys

from benchmarks.library.span_cost import ours, sdk

CONTENDERS = {"ZeroState": ours, "OpenTelemetry SDK": sdk}


def main() -> None:
    name, endpoint, spans = sys.argv[1], sys.argv[2], int(sys.argv[3])
    contender = CONTENDERS[name](endpoint)
    contender.run(spans)
    contender.flush()
    os._exit(0)


if __name__ == "__main__":
    main()
