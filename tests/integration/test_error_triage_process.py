"""Logged exceptions and the states of error groups, in a stack process with the CLI."""

import json
import time

import httpx

from kit.processes.stack import StackProcess
from kit.stack.logs import exception_record, log_request
from zerostate.cli.main import main

RULES = """
groups:
  - name: errors
    rules:
      - alert: DiskFull
        expr: '{ event.exception.type = "OSError" } | count_over_time() > 0'
"""


def test_logged_exception_fires_a_rule_and_stays_ignored_in_a_backup(tmp_path, capsys):
    data, copy, rules = tmp_path / "data", tmp_path / "copy", tmp_path / "rules.yaml"
    rules.write_text(RULES)

    def run(*words):
        assert main([*map(str, words), "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    with StackProcess(data) as stack:
        url = "--url", stack.ready["ui"]
        record = exception_record("OSError", "disk full", time.time_ns() - 180 * 10**9)
        httpx.post(
            f"{stack.ready['otlp_http']}/v1/logs",
            content=log_request(record),
            headers={"Content-Type": "application/x-protobuf"},
            timeout=60,
        ).raise_for_status()
        (rule,) = run("alerts", "check", rules, "--since", "1h", *url)["rules"]
        assert len(rule["fired"]) == 1
        (group,) = run("errors", *url)["groups"]
        changed = run("errors", "--ignore", group["id"][:6], *url)
        assert changed == {"groups": [{"id": group["id"], "status": "ignored"}]}
        run("backup", copy, "--data", data)
        stack.kill()

    with StackProcess(copy) as stack:
        url = "--url", stack.ready["ui"]
        assert run("errors", *url)["groups"] == []
        assert main(["errors", "--group", group["id"], *url]) == 0
        assert "OSError in shop (1 log record, ignored)" in capsys.readouterr().out
