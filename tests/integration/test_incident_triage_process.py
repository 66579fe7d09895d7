"""The triage of an incident on a real stack, from the CLI and by users of single sign-on."""

import json
import time

import httpx

from kit.processes.stack import StackProcess
from kit.stack.incident_traffic import export, incidents_at
from kit.stack.traffic import during
from zerostate.cli.main import main


def _ongoing(stack):
    fault = during(200, 300, query_fails=True)
    export(stack.ready["otlp_http"], fault, start_s=time.time() - 300, length_s=300)
    [incident] = incidents_at(stack.ready["ui"])
    return incident["id"]


def test_cli_acknowledges_silences_and_withdraws(tmp_path, capsys):
    with StackProcess(tmp_path) as stack:
        key, command = _ongoing(stack), ["incidents", "--url", stack.ready["ui"]]
        actions = ["--acknowledge", key, "--silence", key, "--for", "1d"]
        assert main([*command, *actions]) == 0
        [silence] = stack.get("/api/zs/triage/silences")["silences"]
        assert silence["labels"] == {"id": key}
        assert silence["endsAt"][:10] != silence["startsAt"][:10]
        assert main([*command, "--silence", "0" * 16]) != 0
        stack.kill()
    with StackProcess(tmp_path) as stack:
        command = ["incidents", "--url", stack.ready["ui"]]
        capsys.readouterr()
        assert main(command) == 0
        title, _, acknowledged, *_ = capsys.readouterr().out.splitlines()
        assert title.startswith("PostgreSQL of api ")
        assert acknowledged.startswith("  acknowledged by anonymous at ")
        assert main([*command, "--unacknowledge", key]) == 0
        assert "acknowledgement" not in incidents_at(stack.ready["ui"])[0]


def test_only_a_listed_user_of_the_proxy_acknowledges_and_is_audited(tmp_path):
    env = {
        "ZEROSTATE_PUBLIC_URL": "http://localhost:4180",
        "ZEROSTATE_USER_HEADER": "X-User",
        "ZEROSTATE_TRUSTED_PROXIES": "127.0.0.1",
        "ZEROSTATE_TRIAGE_USERS": "anna,carl",
        "ZEROSTATE_AUDIT_LOG": str(tmp_path / "audit"),
    }
    with StackProcess(tmp_path / "data") as stack:
        key = _ongoing(stack)
    with StackProcess(tmp_path / "data", env=env) as stack:

        def post(path, user):
            url = f"{stack.ready['ui']}/api/zs/{path}"
            return httpx.post(url, headers={"X-User": user}, timeout=60)

        path = f"triage/incidents/{key}/acknowledge"
        denied = post(path, "bob")
        assert (denied.status_code, "--triage-user" in denied.text) == (403, True)
        assert post(path, "anna").json()["acknowledgement"]["by"] == "anna"
        assert post("import", "anna").status_code == 403
    lines = (tmp_path / "audit" / "triage.jsonl").read_text().splitlines()
    [entry] = map(json.loads, lines)
    assert (entry["user"], entry["state"]) == ("anna", "acknowledged")
