"""The bank: a third party without instrumentation."""

import os
import random
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from settings import setting, setting_s


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        # Planted problem: slow customer.
        is_slow = self.headers["x-customer"] == "globex"
        time.sleep(random.uniform(1.6, 2.2) if is_slow else random.uniform(0.03, 0.06))
        time.sleep(setting_s("delay_ms"))
        fails = random.randrange(100) < int(setting("error_percent"))
        self.send_response(HTTPStatus.SERVICE_UNAVAILABLE if fails else HTTPStatus.OK)
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
