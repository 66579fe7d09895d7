"""The single sign-on setup of the operations guide, with real nginx and oauth2-proxy."""

import json
import ssl
from contextlib import ExitStack
from types import SimpleNamespace

import httpx
import pytest
from playwright.sync_api import expect

from kit.export.certificates import make_certificates
from kit.page.spans import TASK_ID, sample_traces, send
from kit.processes.held_ports import held_ports
from kit.processes.openid_provider import EMAIL, openid_provider
from kit.processes.proxies import nginx, oauth2_proxy
from kit.processes.stack import StackProcess
from zerostate.stack.access.token_file import add_token

pytestmark = pytest.mark.slow

ZIPKIN_SPAN = {
    "traceId": "a" * 32,
    "id": "b" * 16,
    "name": "import",
    "timestamp": 1,
    "duration": 1,
}


@pytest.fixture(scope="module")
def port():
    with held_ports(1) as [held]:
        yield held


@pytest.fixture(scope="module")
def site(tmp_path_factory, port):
    directory = tmp_path_factory.mktemp("sso")
    certificates = make_certificates(directory)
    origin = f"https://127.0.0.1:{port}"
    env = {
        "ZEROSTATE_PUBLIC_URL": f"{origin}/traces",
        "ZEROSTATE_USER_HEADER": "X-Forwarded-User",
        "ZEROSTATE_TRUSTED_PROXIES": "127.0.0.1",
        "ZEROSTATE_AUDIT_LOG": str(directory / "audit"),
    }
    token = add_token(directory / "data", "ci", ["read", "write"])
    with ExitStack() as running:
        provider = running.enter_context(openid_provider())
        auth_port = running.enter_context(
            oauth2_proxy(directory, origin, provider.issuer)
        )
        stack = running.enter_context(StackProcess(directory / "data", env=env))
        send(stack, *sample_traces())
        running.enter_context(
            nginx(directory, port, stack.ready["ui"], certificates, auth_port)
        )
        yield SimpleNamespace(
            url=f"{origin}/traces",
            token=token,
            provider=provider,
            audit=directory / "audit",
            tls=ssl.create_default_context(cafile=certificates.ca),
        )


def test_browser_signs_in_and_again_after_proxy_session_ends(browser, site):
    with browser.new_context(ignore_https_errors=True) as context:
        page = context.new_page()
        target = f"{site.url}/trace/{TASK_ID}?view=statistics&by=service"
        page.goto(target)
        expect(page.get_by_role("link", name="Compare", exact=True)).to_be_visible()
        expect(page.locator(".top .user")).to_contain_text(EMAIL)
        assert (page.url, site.provider.sign_ins) == (target, 1)
        context.clear_cookies()
        with page.expect_event("load"):
            page.get_by_label("Main").get_by_role("link", name="Traces").click()
        expect(
            page.locator(f'a[href*="/trace/{TASK_ID}"]:visible').first
        ).to_be_visible()
        assert site.provider.sign_ins >= 2
    [sign_in] = map(
        json.loads, (site.audit / "sign-ins.jsonl").read_text().splitlines()
    )
    assert (sign_in["user"], sign_in["client"]) == (EMAIL, "127.0.0.1")
    assert TASK_ID in (site.audit / "queries.jsonl").read_text()


@pytest.mark.threat("forged-headers")
def test_proxy_passes_tokens_but_no_user_header_of_the_client(site):
    forged = {"x-forwarded-user": "mallory", "x-auth-request-email": "mallory"}
    with httpx.Client(
        base_url=site.url, verify=site.tls, headers=forged, trust_env=False
    ) as http:
        assert http.get("/api/v3/services").status_code == 401
        for secret, status in (("zs_wrong", 401), ("other", 401), (site.token, 200)):
            bearer = {"authorization": f"Bearer {secret}"}
            assert http.get("/api/v3/services", headers=bearer).status_code == status
        lowercase = {"authorization": f"bearer  {site.token}"}
        assert http.get("/api/v3/services", headers=lowercase).status_code == 200
        # Larger than the default body limit of nginx.
        body = json.dumps([ZIPKIN_SPAN]) + " " * 2_000_000
        assert http.post("/api/zs/import", headers=bearer, content=body).is_success
        sign_out = http.get(site.url.replace("/traces", "/oauth2/sign_out"))
        assert sign_out.headers["location"] == "/traces/"
    assert "invalid token" in (site.audit / "failures.jsonl").read_text()
    assert not any("mallory" in path.read_text() for path in site.audit.iterdir())


def test_user_in_many_groups_signs_in(site):
    with httpx.Client(verify=site.tls, follow_redirects=True, trust_env=False) as http:
        url = f"{site.url}/api/v3/services"
        response = http.get(url, headers={"accept": "text/html"})

        assert (response.status_code, response.url) == (200, url)
        assert len(response.request.headers["cookie"]) > 8192
