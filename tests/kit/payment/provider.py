"""An RPC proxy that simulates a flaky, rate-limited provider."""

import json
import threading
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle

EXTRA_DATA = "0x" + "ab" * 280
"""Long `extraData`, as on proof-of-authority chains."""

TRANSIENT_ERRORS = (
    (200, {"code": -32005, "message": "limit exceeded", "data": {"rate": 5}}),
    (429, {"code": 429, "message": "exceeded its compute units per second capacity"}),
    (200, {"code": -32603, "message": "Internal error", "data": None}),
    (503, None),
    (200, {"code": -32000, "message": "header not found"}),
)
"""Transient errors, as (HTTP status, JSON-RPC error or None)."""

TOO_LONG = (
    (400, {"code": -32600, "message": "up to a 5 block range"}),
    (200, {"code": -32602, "message": "range 1000 exceeds limit of 5"}),
    (413, None),
    (200, {"code": -32005, "message": "query returned more than 10000 results"}),
    (200, {"code": -32000, "message": "exceed maximum block range: 5"}),
)
"""Errors for a log query with too large a block range."""


@dataclass
class Provider:
    """Fault-injecting proxy in front of the chain at `upstream`.

    Attributes:
        log_blocks: Maximum block range of a log query.
        rejects_every: Reject every nth request of each method; 0 disables this.
        missing_blocks: Number of upcoming block lookups that return null.
        queued_errors: Errors for the next requests, in the format of `TRANSIENT_ERRORS`.
        requests: Request counts by method.
        rejected: Rejection counts by method.
    """

    upstream: str
    log_blocks: int = 5
    rejects_every: int = 3
    url: str = ""
    missing_blocks: int = 0
    queued_errors: list[tuple[int, dict | None]] = field(default_factory=list)
    requests: Counter[str] = field(default_factory=Counter)
    rejected: Counter[str] = field(default_factory=Counter)

    def __post_init__(self) -> None:
        self._lock = threading.Lock()
        self._transient, self._too_long = cycle(TRANSIENT_ERRORS), cycle(TOO_LONG)

    def respond(self, body: bytes) -> tuple[int, bytes]:
        """Return the response status and body."""
        request = json.loads(body)
        method = request["method"]
        injected = self._next_error(method, request.get("params", []))
        # A provider may forward a transaction and still return an error.
        if injected is None or method == "eth_sendRawTransaction":
            reply = self._forward(body)
        if injected is not None:
            status, error = injected
            response = {"jsonrpc": "2.0", "id": request["id"], "error": error}
            return status, json.dumps(response).encode() if error else b"refused"
        if method == "eth_getBlockByNumber" and reply.get("result"):
            reply["result"]["extraData"] = EXTRA_DATA
            if self.missing_blocks and request["params"][0] != "latest":
                self.missing_blocks -= 1
                reply["result"] = None
        return 200, json.dumps(reply).encode()

    def _next_error(self, method: str, params: list) -> tuple[int, dict | None] | None:
        with self._lock:
            self.requests[method] += 1
            if self.queued_errors:
                return self.queued_errors.pop(0)
            if self.rejects_every and self.requests[method] % self.rejects_every == 0:
                self.rejected[method] += 1
                return next(self._transient)
            if method == "eth_getLogs":
                first, last = (int(params[0][k], 16) for k in ("fromBlock", "toBlock"))
                if last - first >= self.log_blocks:
                    self.rejected[method] += 1
                    return next(self._too_long)
        return None

    def _forward(self, body: bytes) -> dict:
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(self.upstream, body, headers)
        with urllib.request.urlopen(request, timeout=20) as response:
            return json.load(response)


@contextmanager
def running_provider(upstream: str, **limits: int) -> Iterator[Provider]:
    """Run a provider in front of the chain at `upstream`."""
    provider = Provider(upstream, **limits)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            status, body = provider.respond(
                self.rfile.read(int(self.headers["Content-Length"]))
            )
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_arguments: object) -> None:
            pass

    class Server(ThreadingHTTPServer):
        daemon_threads = True

    server = Server(("127.0.0.1", 0), Handler)
    provider.url = f"http://127.0.0.1:{server.server_port}"
    thread = threading.Thread(target=server.serve_forever, args=(0.02,))
    thread.start()
    try:
        yield provider
    finally:
        server.shutdown()
        thread.join()
        server.server_close()
