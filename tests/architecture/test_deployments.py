"""Static validation of the Compose, Collector and Jaeger files, without a Docker engine."""

import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

from architecture.repository import ROOT
from zerostate.stack.config.settings import StackConfig

DEPLOYMENTS = ROOT / "deployments"


def without_merge_tags(name: str) -> str:
    """Return a file without Compose's own YAML tag, which other parsers reject."""
    return (DEPLOYMENTS / name).read_text().replace(": !override", ":")


def load(name: str) -> dict[str, Any]:
    return yaml.safe_load(without_merge_tags(name))


COMPOSE = load("docker-compose.yml")
COLLECTOR = load("otel-collector-config.yaml")
JAEGER = load("jaeger-config.yaml")


def published_ports(service: str) -> dict[int, int]:
    """Map the service's published host ports to its container ports."""
    ports = {}
    for line in COMPOSE["services"][service]["ports"]:
        address, host, container = line.split(":")
        assert address == "127.0.0.1", f"{line} is not bound to loopback"
        ports[int(host)] = int(container)
    return ports


def port_of(endpoint: str) -> int:
    return int(endpoint.rpartition(":")[2])


def receiver_ports(config: dict[str, Any]) -> dict[str, int]:
    protocols = config["receivers"]["otlp"]["protocols"]
    return {name: port_of(spec["endpoint"]) for name, spec in protocols.items()}


COMPOSE_FILES = [
    DEPLOYMENTS / name
    for name in (
        "docker-compose.yml",
        "zerostate.yml",
        "zerostate-tls.yml",
        "zerostate-clickhouse.yml",
        "zerostate-receivers.yml",
    )
]
SERVICES = {
    name: spec
    for path in reversed(COMPOSE_FILES)
    for name, spec in load(path.name)["services"].items()
}


def test_compose_files_match_compose_schema(tmp_path: Path) -> None:
    for path in COMPOSE_FILES:
        (tmp_path / path.name).write_text(without_merge_tags(path.name))
    result = subprocess.run(
        [
            sys.executable,
            "-m",
            "check_jsonschema",
            "--builtin-schema",
            "vendor.compose-spec",
            *map(str, tmp_path.iterdir()),
        ],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )

    assert result.returncode == 0, result.stdout + result.stderr


def test_image_tags_are_pinned() -> None:
    for service in SERVICES.values():
        assert re.fullmatch(r"[\w./-]+:v?\d+\.\d+\.\d+", service["image"])


def test_container_names_match_guide() -> None:
    names = {name: spec["container_name"] for name, spec in COMPOSE["services"].items()}

    assert names["otel-collector"] == "zs-otel-collector"
    assert names["jaeger"] == "zs-jaeger"


def test_published_ports_match_stack_defaults() -> None:
    config = StackConfig(data_dir=ROOT)
    collector = published_ports("otel-collector")

    assert published_ports("jaeger") == {config.ui_port: port_of(query_endpoint())}
    assert collector[config.otlp_http_port] == receiver_ports(COLLECTOR)["http"]
    assert collector[config.otlp_grpc_port] == receiver_ports(COLLECTOR)["grpc"]
    health = COLLECTOR["extensions"]["health_check"]["endpoint"]
    assert collector[port_of(health)] == port_of(health)
    assert len(collector) == 3


def query_endpoint() -> str:
    endpoint: str = JAEGER["extensions"]["jaeger_query"]["http"]["endpoint"]
    return endpoint


def test_collector_exports_to_jaeger_receiver() -> None:
    host, _, port = COLLECTOR["exporters"]["otlp_grpc"]["endpoint"].rpartition(":")

    assert host in COMPOSE["services"]
    assert host == "jaeger"
    assert int(port) == receiver_ports(JAEGER)["grpc"]


def test_pipeline_components_are_all_defined_and_used() -> None:
    for config in (COLLECTOR, JAEGER):
        pipelines = config["service"]["pipelines"].values()
        connectors = set(config.get("connectors", ()))
        for kind in ("receivers", "processors", "exporters"):
            used = {name for pipeline in pipelines for name in pipeline.get(kind, ())}
            ends = connectors if kind != "processors" else set()
            assert used == set(config[kind]) | ends
        assert set(config["service"]["extensions"]) == set(config["extensions"])


def test_memory_limiter_is_first_and_below_container_limit() -> None:
    limiter = COLLECTOR["processors"]["memory_limiter"]
    container_mib = int(
        COMPOSE["services"]["otel-collector"]["mem_limit"].removesuffix("m")
    )

    processors = COLLECTOR["service"]["pipelines"]["traces"]["processors"]
    assert processors[0] == "memory_limiter"
    assert limiter["spike_limit_mib"] < limiter["limit_mib"] < container_mib


def test_config_mounts_exist_and_match_command() -> None:
    for name in ("otel-collector", "jaeger"):
        service = COMPOSE["services"][name]
        source, target, mode = service["volumes"][0].split(":")
        assert (DEPLOYMENTS / source).is_file()
        assert mode == "ro"
        assert service["command"] == [f"--config={target}"]


def test_jaeger_persists_traces_on_named_volume() -> None:
    backend = JAEGER["extensions"]["jaeger_storage"]["backends"]["badger_store"]
    badger = backend["badger"]
    volume, _, mount = COMPOSE["services"]["jaeger"]["volumes"][1].partition(":")

    assert badger["ephemeral"] is False
    assert badger["ttl"]["spans"] == "168h"
    assert volume in COMPOSE["volumes"]
    for directory in badger["directories"].values():
        assert directory.startswith(f"{mount}/")
        assert directory in COMPOSE["services"]["jaeger-data"]["command"][0]
    store = JAEGER["exporters"]["jaeger_storage_exporter"]["trace_storage"]
    query = JAEGER["extensions"]["jaeger_query"]["storage"]["traces"]
    assert store == query == "badger_store"


def test_jaeger_health_check_uses_configured_port() -> None:
    command = COMPOSE["services"]["jaeger"]["healthcheck"]["test"]
    endpoint = JAEGER["extensions"]["healthcheckv2"]["http"]["endpoint"]

    assert f"http://127.0.0.1:{port_of(endpoint)}/status" in command


def test_readme_lists_all_ports_and_containers() -> None:
    readme = (DEPLOYMENTS / "README.md").read_text()
    ports = {int(SERVICES["grafana"]["environment"]["GF_SERVER_HTTP_PORT"])}
    for name, spec in COMPOSE["services"].items():
        ports |= set(published_ports(name)) if "ports" in spec else set()

    assert {int(port) for port in re.findall(r"127\.0\.0\.1:(\d+)", readme)} == ports
    for spec in SERVICES.values():
        # Compose names the containers of a service with replicas.
        if "replicas" not in spec.get("deploy", {}):
            assert f"`{spec['container_name']}`" in readme
