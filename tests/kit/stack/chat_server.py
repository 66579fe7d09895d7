"""A chat service's webhook on loopback, for tests of saved destinations."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Final

SECRET: Final = "s3cr3t-of-the-webhook"
REPLY: Final = "text-of-the-receiver"


class ChatServer(ThreadingHTTPServer):
    """Records the path and body of each request, and responds with `status`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.host = f"127.0.0.1:{self.server_port}"
        self.url = f"http://{self.host}/hooks/{SECRET}"
        self.status: int | None = 200
        """With None, the response is not HTTP."""
        self.requests: list[tuple[str, str]] = []
        self.arrival = threading.Condition()

    def wait_for(self, text: str, timeout_s: float = 90) -> str:
        """Return the path of the first request whose body contains `text`."""
        with self.arrival:
            paths = self.arrival.wait_for(
                lambda: [path for path, body in self.requests if text in body],
                timeout_s,
            )
        assert paths, self.requests
        return paths[0]


class _Handler(BaseHTTPRequestHandler):
    server: ChatServer

    def do_GET(self) -> None:
        """Serve an empty page, which a browser test can use as another origin."""
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with self.server.arrival:
            self.server.requests.append((self.path, str(body)))
            self.server.arrival.notify_all()
        if self.server.status is not None:
            self.send_response(self.server.status)
            self.send_header("Location", "/elsewhere")
            self.end_headers()
        self.wfile.write(f"{REPLY}\r\n\r\n".encode())

    def log_message(self, *_arguments: object) -> None:
        pass


@contextmanager
def chat_server() -> Iterator[ChatServer]:
    with ChatServer() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
