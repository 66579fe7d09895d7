"""Cost of the metrics that ``zerostate run`` exports, per request of a Flask application.

    python -m benchmarks.library.run_metrics

Each figure is the CPU time of the thread that calls the application, in its best round.
"""

import subprocess
import sys

from benchmarks.library.span_cost import sink

ROUNDS = 5
PROGRAM = """
import time, flask, werkzeug.test
app = flask.Flask("shop")
app.get("/")(lambda: "ok")
environ = werkzeug.test.create_environ()
for count in (200, 2000):  # the first pass warms up
    started_s = time.thread_time()
    for _ in range(count):
        app(dict(environ), lambda *_: None).close()
print((time.thread_time() - started_s) / count * 1e6)
"""


def main():
    times_us = {"none": [], "otlp": []}
    with sink() as endpoint:
        command = [sys.executable, "-m", "zerostate.run", "--endpoint", endpoint]
        command += ["--no-root-span", "python", "-c", PROGRAM]
        for _ in range(ROUNDS):
            for exporter, times in times_us.items():
                environ = {"OTEL_METRICS_EXPORTER": exporter}
                times.append(float(subprocess.check_output(command, env=environ)))
    without_us, with_us = map(min, times_us.values())
    print(f"without metrics {without_us:.0f} µs, with {with_us:.0f} µs")
    print(f"ratio {with_us / without_us:.2f}")


if __name__ == "__main__":
    main()
