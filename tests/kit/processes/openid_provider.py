"""An OpenID Connect provider on loopback that signs everyone in as one user."""

import base64
import json
import threading
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit
from uuid import NAMESPACE_URL, uuid5

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

EMAIL = "anna@example.com"

GROUPS = [str(uuid5(NAMESPACE_URL, str(number))) for number in range(300)]
"""Enough to exceed the default header buffers of nginx in both directions."""


def _base64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url, issuer = urlsplit(self.path), self.server.issuer
        if url.path == "/authorize":
            query = dict(parse_qsl(url.query))
            self.server.sign_ins += 1
            result = urlencode({"code": "code", "state": query["state"]})
            self.send_response(302)
            self.send_header("Location", f"{query['redirect_uri']}?{result}")
            self.end_headers()
        elif url.path == "/keys":
            modulus = self.server.key.public_key().public_numbers().n.to_bytes(256)
            self._send({"keys": [{"kty": "RSA", "n": _base64(modulus), "e": "AQAB"}]})
        else:
            self._send(
                {
                    "issuer": issuer,
                    "authorization_endpoint": f"{issuer}/authorize",
                    "token_endpoint": f"{issuer}/token",
                    "jwks_uri": f"{issuer}/keys",
                    "id_token_signing_alg_values_supported": ["RS256"],
                }
            )

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        claims = {
            "iss": self.server.issuer,
            "aud": "zerostate",
            "sub": "1",
            "email": EMAIL,
            "groups": GROUPS,
            "exp": int(time.time()) + 3600,
        }
        parts = ({"alg": "RS256"}, claims)
        signed = ".".join(_base64(json.dumps(part).encode()) for part in parts)
        signature = self.server.key.sign(
            signed.encode(), padding.PKCS1v15(), hashes.SHA256()
        )
        id_token = f"{signed}.{_base64(signature)}"
        self._send({"access_token": "a", "token_type": "Bearer", "id_token": id_token})

    def _send(self, document):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    def log_message(self, *_arguments):
        pass


@contextmanager
def openid_provider():
    """Yield the server, which has the attributes ``issuer`` and ``sign_ins``."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.issuer = f"http://127.0.0.1:{server.server_port}"
        server.key = rsa.generate_private_key(65537, 2048)
        server.sign_ins = 0
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
