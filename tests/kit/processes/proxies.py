"""nginx and oauth2-proxy, configured by the examples in the operations guide."""

import re
import secrets
import socket
import subprocess
import textwrap
from contextlib import contextmanager
from pathlib import Path

from kit.processes.requirements import require

GUIDE = Path(__file__).parents[3] / "docs/operate/proxy.md"

_TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def example(marker, replacements):
    """Return the guide's first code block that contains `marker`, with `replacements` applied."""
    blocks = re.findall(r"```\w+\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    text = textwrap.dedent(next(block for block in blocks if marker in block))
    for documented, actual in replacements.items():
        assert documented in text
        text = text.replace(documented, str(actual))
    return text


@contextmanager
def nginx(
    directory, port, upstream, certificates, oauth2_proxy_port=None, *, user=None
):
    replacements = {
        "listen 8443": f"listen 127.0.0.1:{port}",
        "http://127.0.0.1:16686": upstream,
        "/etc/nginx/cert.pem": certificates.server,
        "/etc/nginx/key.pem": certificates.server_key,
    }
    if oauth2_proxy_port:
        replacements["127.0.0.1:4180"] = f"127.0.0.1:{oauth2_proxy_port}"
    server = example("auth_request" if oauth2_proxy_port else "server {", replacements)
    paths = "".join(f"{name}_temp_path {directory}/{name};" for name in _TEMPORARY)
    if user:
        (directory / "users").write_text("{}:{{PLAIN}}{}\n".format(*user))
        paths += f"auth_basic traces; auth_basic_user_file {directory}/users;"
    file = directory / "nginx.conf"
    file.write_text(
        "error_log stderr notice;"
        f"daemon off; master_process off; pid {directory}/pid; events {{}}\n"
        f"http {{ access_log off; {paths}\n{server}\n}}"
    )
    command = [require("nginx"), "-c", file, "-e", "stderr"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            # The first notice is logged after the port is bound.
            line = process.stderr.readline()
            assert "[notice]" in line, line
            yield
        finally:
            process.kill()


@contextmanager
def oauth2_proxy(directory, public_origin, issuer):
    """Yield the port of an oauth2-proxy that uses the OpenID provider at `issuer`."""
    program = require("oauth2-proxy")
    file = directory / "oauth2-proxy.cfg"
    with socket.create_server(("127.0.0.1", 0)) as listening:
        port = listening.getsockname()[1]
        replacements = {
            "https://login.example": issuer,
            "https://ops.example:8443": public_origin,
            "COOKIE_SECRET": secrets.token_hex(16),
            # An inherited socket accepts connections before the program is ready.
            "127.0.0.1:4180": "fd:3",
        }
        file.write_text(example("oidc_issuer_url", replacements))
        script = 'LISTEN_PID=$$ LISTEN_FDS=1 exec "$0" --config "$1" 3<&0'
        with (directory / "oauth2-proxy.log").open("w") as log:
            process = subprocess.Popen(
                ["/bin/sh", "-c", script, program, file],
                stdin=listening,
                stdout=log,
                stderr=log,
                env={},
            )
    with process:
        try:
            yield port
        finally:
            process.kill()
