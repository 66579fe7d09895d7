"""The nginx configuration of the operations guide, without a browser."""

import re
import ssl
from datetime import UTC, datetime

import httpx
import pytest

from kit.export.certificates import make_certificates
from kit.page.spans import TASK_ID, sample_traces, send
from kit.processes.held_ports import held_ports
from kit.processes.proxies import nginx
from kit.processes.stack import StackProcess
from zerostate.cli.main import main
from zerostate.stack.access.token_file import add_token

pytestmark = pytest.mark.e2e


@pytest.fixture
def port():
    with held_ports(1) as [held]:
        yield held


def test_sign_in_and_cli_work_under_a_sub_path(tmp_path, port, monkeypatch, capsys):
    certificates = make_certificates(tmp_path)
    origin, data = f"https://127.0.0.1:{port}", tmp_path / "data"
    token = add_token(data, "anna", ["read"])
    expired = add_token(data, "old", ["read"], datetime(2020, 1, 1, tzinfo=UTC))
    # Not a loopback name, so the stack requires a token.
    env = {"ZEROSTATE_PUBLIC_URL": f"https://ops.example:{port}/traces"}
    tls = ssl.create_default_context(cafile=certificates.ca)
    with (
        StackProcess(data, env=env) as stack,
        nginx(tmp_path, port, stack.ready["ui"], certificates),
        httpx.Client(base_url=origin, verify=tls, trust_env=False) as http,
    ):
        send(stack, *sample_traces())
        assert http.get("/traces/search").status_code == 401
        page = http.post(
            "/traces/search",
            data={"token": token},
            headers={"accept": "text/html", "origin": origin},
            follow_redirects=True,
        )
        assert (page.status_code, page.url) == (200, f"{origin}/traces/search")
        script = re.search(r'<script src="(.+?)"', page.text)[1]
        # Another application on the same host can set a cookie of any form.
        cookie = f'other={{"a": 1}}; {page.request.headers["cookie"]}'
        assert http.get(script, headers={"cookie": cookie}).status_code == 200
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", str(certificates.ca))
        for secret, expected in ((token, TASK_ID[:8]), (expired, "token old expired")):
            monkeypatch.setenv("ZEROSTATE_TOKEN", secret)
            main(["trace", "find", "--url", f"{origin}/traces"])
            assert expected in "".join(capsys.readouterr())


def test_cli_sends_a_password_and_a_token_and_prints_neither(
    tmp_path, port, monkeypatch, capsys
):
    certificates = make_certificates(tmp_path)
    token = add_token(tmp_path / "data", "anna", ["read"])
    env = {"ZEROSTATE_PUBLIC_URL": f"https://ops.example:{port}/traces"}
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", str(certificates.ca))
    with (
        StackProcess(tmp_path / "data", env=env) as stack,
        nginx(tmp_path, port, stack.ready["ui"], certificates, user=("ann", "s3cr/t")),
    ):
        send(stack, *sample_traces())
        for user, secret, expected in (
            ("ann:s3cr%2Ft@", token, TASK_ID[:8]),
            ("ann:s3cr%2Ft@", "", "requires a token"),
            ("ann:s3cr%2Ft@", "unknown", "rejected the token"),
            ("ann:s3cr@", token, "rejected the user or the password"),
            ("ann:s3cr/t@", token, "percent-encode"),
            ("", token, "requires basic authentication"),
        ):
            monkeypatch.setenv("ZEROSTATE_TOKEN", secret)
            main(["trace", "find", "--url", f"https://{user}127.0.0.1:{port}/traces"])
            output = "".join(capsys.readouterr())
            assert expected in output
            assert "s3cr" not in output
            assert token not in output
