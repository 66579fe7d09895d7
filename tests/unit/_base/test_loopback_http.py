"""Connection reuse in the loopback HTTP server."""

from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection
from threading import Thread

import pytest

from zerostate._base.loopback_http import LoopbackHandler, LoopbackServer


@pytest.mark.parametrize("ends", [False, True])
def test_keep_alive_client_can_send_another_request_after_reply(ends):
    peers = []

    class Handler(LoopbackHandler):
        def do_GET(self):  # noqa: N802  # named by http.server
            peers.append(self.connection)
            self.reply(HTTPStatus.OK, b"{}", ends=ends)

    with LoopbackServer("127.0.0.1", 0, Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            with closing(HTTPConnection(*server.server_address, timeout=30)) as client:
                for _ in range(2):
                    client.request("GET", "/")
                    response = client.getresponse()
                    assert response.read() == b"{}"
                    assert response.will_close == ends
        finally:
            server.shutdown()

    assert (peers[0] is not peers[1]) == ends
