"""The Kubernetes, Compose and systemd files, run as far as possible without their engines."""

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
import yaml

from architecture.repository import ROOT
from kit.export.certificates import make_certificates
from kit.processes.requirements import cannot_run, require
from kit.stack.pipelines import request
from kit.stack.spans import span
from zerostate.telemetry.settings.known_variables import KNOWN_VARIABLES

pytestmark = pytest.mark.e2e

DEPLOYMENTS = ROOT / "deployments"
README = (DEPLOYMENTS / "README.md").read_text()
ZEROSTATE = str(Path(sys.executable).with_name("zerostate"))
COMPOSE_OPTIONS = sorted(
    set(re.findall(r"^docker compose ((?:-f \S+ )*)up", README, re.MULTILINE))
)


def read_only_root():
    """Return bubblewrap's command for a root with no writable directory and a private network."""
    command = [require("bwrap"), "--die-with-parent", "--unshare-net", "--unshare-pid"]
    for path in Path("/").iterdir():
        if path.name not in {"data", "dev", "proc"}:
            command += ["--ro-bind-try", path, path]
    command += ["--dev", "/dev", "--proc", "/proc", "--chdir", "/"]
    trial = subprocess.run(
        [*command, "true"], capture_output=True, text=True, check=False
    )
    if trial.returncode:
        cannot_run("bwrap", f"bubblewrap cannot create namespaces: {trial.stderr}")
    return command


def test_pod_starts_stores_and_imports_on_a_read_only_root(tmp_path):
    *_, stateful_set = yaml.safe_load_all(
        (DEPLOYMENTS / "kubernetes/zerostate.yaml").read_text()
    )
    [container] = stateful_set["spec"]["template"]["spec"]["containers"]
    [image_variables] = re.findall(
        r"^ENV PATH=\S+ (.*)", (DEPLOYMENTS / "Dockerfile").read_text(), re.MULTILINE
    )
    env = dict(pair.split("=") for pair in image_variables.split())
    del env["TMPDIR"]  # The stack must not depend on it.
    command = read_only_root()
    for mount in container["volumeMounts"]:
        (tmp_path / mount["name"]).mkdir()
        command += ["--bind", tmp_path / mount["name"], mount["mountPath"]]
    (tmp_path / "request").write_bytes(request(span(1, 1)))
    # The new /dev hides a temporary directory in /dev/shm.
    command += ["--ro-bind", tmp_path / "request", tmp_path / "request"]
    probe_url = "http://127.0.0.1:{port}{path}".format(
        **container["readinessProbe"]["httpGet"]
    )
    command += [
        "--remount-ro",
        "/",
        sys.executable,
        Path(__file__).with_name("pod_probe.py"),
    ]
    command += [probe_url, tmp_path / "request", ZEROSTATE, *container["args"]]

    result = subprocess.run(
        command, env=env, capture_output=True, text=True, check=False
    )

    assert result.returncode == 0, result.stderr
    statuses = dict.fromkeys(("probe", "export", "import", "query"), 200)
    assert json.loads(result.stdout) == statuses | {"exit": 0}, result.stderr


def test_readme_documents_every_combination_of_compose_overrides():
    # The Collector; TLS and ClickHouse in any combination; receivers.
    assert len(COMPOSE_OPTIONS) == 1 + 2**2 + 1


@pytest.mark.parametrize("options", COMPOSE_OPTIONS)
def test_compose_combination_keeps_the_settings_of_every_file(options):
    variables = {
        "TLS_DIRECTORY": "/srv/tls",
        "CLICKHOUSE_PASSWORD": "secret",
        "ZEROSTATE_KEEP": "30d",
    }
    output = subprocess.check_output(
        [require("docker-compose"), *options.split(), "config", "--format", "json"],
        cwd=DEPLOYMENTS,
        env=os.environ | variables,
    )
    services = json.loads(output)["services"]

    if not options:
        assert {"otel-collector", "jaeger", "prometheus"} <= services.keys()
        return
    expected = {"ZEROSTATE_KEEP": "30d", "ZEROSTATE_OPEN_ALL": "1"}
    mounts = {"/data"}
    if "tls" in options:
        mounts.add("/tls")
        expected |= {
            "ZEROSTATE_HOST": "0.0.0.0",
            "ZEROSTATE_OPEN_ALL": "0",
            "ZEROSTATE_TLS_CERT": "/tls/cert.pem",
            "ZEROSTATE_TLS_KEY": "/tls/key.pem",
        }
    if "clickhouse" in options:
        credentials = {"CLICKHOUSE_USER": "zerostate", "CLICKHOUSE_PASSWORD": "secret"}
        assert services["clickhouse"]["environment"] == credentials
        expected |= credentials | {
            "ZEROSTATE_STORE": "clickhouse://clickhouse:8123/default"
        }
    if "receivers" in options:
        receiver = services["receiver"]
        assert receiver["environment"] == expected | {"ZEROSTATE_RECEIVE_ONLY": "1"}
        assert receiver["image"] == services["zerostate"]["image"]
        assert not receiver.keys() & {"ports", "volumes", "container_name"}
    stack = services["zerostate"]
    assert {
        name: value for name, value in stack["environment"].items() if value
    } == expected
    assert {
        name for name in stack["environment"] if "ZEROSTATE" in name
    } <= KNOWN_VARIABLES
    assert {volume["target"] for volume in stack["volumes"]} == mounts
    assert not stack.get("command")
    assert "network_mode" not in stack
    address = None if "tls" in options else "127.0.0.1"
    assert [
        (port.get("host_ip"), int(port["published"]), port["target"])
        for port in stack["ports"]
    ] == [(address, number, number) for number in (4317, 4318, 16686)]


def test_systemd_unit_takes_address_and_tls_from_variables(tmp_path):
    unit = (DEPLOYMENTS / "zerostate.service").read_text()
    [start] = re.findall(r"^ExecStart=\S+ (.*)", unit, re.MULTILINE)
    arguments = shlex.split(
        start.replace("${STATE_DIRECTORY}", str(tmp_path / "state"))
    )
    certificates = make_certificates(tmp_path)
    env = {
        "ZEROSTATE_HOST": "127.0.0.2",
        "ZEROSTATE_TLS_CERT": str(certificates.server),
        "ZEROSTATE_TLS_KEY": str(certificates.server_key),
    } | {f"ZEROSTATE_{port}": "0" for port in ("OTLP_HTTP", "OTLP_GRPC", "UI")}

    with subprocess.Popen(
        [ZEROSTATE, *arguments], env=env, stderr=subprocess.PIPE, text=True
    ) as stack:
        try:
            ready = json.loads(next(line for line in stack.stderr if '"ready"' in line))
            response = httpx.get(f"{ready['otlp_http']}/readyz", verify=False)
        finally:
            stack.terminate()
            stack.communicate()

    assert ready["ui"].startswith("https://127.0.0.2:")
    assert response.status_code == 200
