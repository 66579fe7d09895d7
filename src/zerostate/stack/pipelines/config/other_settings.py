"""Documented Collector settings that the stack's components do not implement.

Harmless ones are accepted with a warning. Those that would change data or weaken security
if ignored are errors, unless they are empty or disabled.
"""

from collections.abc import Mapping
from typing import Final

from zerostate.stack.pipelines.exporters.debug import DebugSettings
from zerostate.stack.pipelines.exporters.file import FileSettings
from zerostate.stack.pipelines.exporters.otlp_grpc import OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import OtlpHttpSettings
from zerostate.stack.pipelines.exporters.sending import BatchSettings, QueueSettings
from zerostate.stack.pipelines.exporters.tls import ClientTlsSettings
from zerostate.stack.pipelines.extensions.basic_auth import ClientAuth
from zerostate.stack.pipelines.extensions.bearer_token import BearerTokenSettings
from zerostate.stack.pipelines.extensions.file_storage import FileStorageSettings
from zerostate.stack.pipelines.extensions.health_check import HealthCheckSettings
from zerostate.stack.pipelines.extensions.htpasswd import HtpasswdSettings
from zerostate.stack.pipelines.processors.filter import FilterSettings, LogProperties
from zerostate.stack.pipelines.processors.matching import MatchSettings
from zerostate.stack.pipelines.processors.memory_limiter import MemoryLimiterSettings
from zerostate.stack.pipelines.processors.redaction import RedactionSettings
from zerostate.stack.pipelines.processors.resource_detection import (
    ResourceDetectionSettings,
)
from zerostate.stack.pipelines.processors.tail_sampling import TailSamplingSettings
from zerostate.stack.pipelines.processors.transform import TransformSettings
from zerostate.stack.pipelines.receivers.otlp import (
    AuthSettings,
    CorsSettings,
    GrpcSettings,
    HttpSettings,
    TlsSettings,
)
from zerostate.stack.pipelines.receivers.zipkin import ZipkinSettings
from zerostate.stack.pipelines.settings import NoEffect, Unsupported
from zerostate.stack.pipelines.unsupported import USE_A_COLLECTOR

_Settings = dict[str, NoEffect | Unsupported]


def _harmless(names: str, reason: str) -> _Settings:
    return dict.fromkeys(names.split(), NoEffect(reason))


def _rejected(
    names: str, remedy: str = f"remove it, or {USE_A_COLLECTOR}"
) -> _Settings:
    return dict.fromkeys(names.split(), Unsupported(remedy))


_CONNECTIONS: Final = "the stack manages its connections itself"
_OTHER_SIGNAL: Final = "it applies to a signal that this component does not process"

_TLS: Final = _rejected("curve_preferences tpm") | _harmless(
    "include_insecure_cipher_suites",
    "cipher_suites accepts any suite with AES or ChaCha20",
)

_HTTP_SERVER: Final = (
    _harmless("dialer keepalive", _CONNECTIONS)
    | _harmless("compression_algorithms", "every supported encoding is accepted")
    | _rejected("middlewares")
)

_EXPORTER: Final = (
    _harmless("keepalive read_buffer_size write_buffer_size", _CONNECTIONS)
    | _harmless("batcher", "use sending_queue.batch")
    | _rejected("dialer_middleware middlewares")
)

_SECRET_PROVIDER: Final = _rejected("secret_provider", "read the secret from a file")
_PATTERN_CACHE: Final = _harmless("regexp", "matches are not cached")
_COMPRESSION_LEVEL: Final = _harmless("compression_params", "the level is fixed")

OTHER_SETTINGS: Final[Mapping[type, _Settings]] = {
    AuthSettings: _rejected("request_params", "send the credentials in a header"),
    ClientAuth: _SECRET_PROVIDER,
    HtpasswdSettings: _SECRET_PROVIDER,
    BatchSettings: _harmless("partition", "requests carry no client metadata"),
    BearerTokenSettings: _harmless(
        "retry_on_failure wait_for_token_file", "the file must exist at startup"
    ),
    ClientTlsSettings: _TLS
    | _harmless("reload_interval", "the files are read once, at startup"),
    CorsSettings: _harmless("exposed_headers", "the exposed headers are fixed"),
    DebugSettings: _harmless("sending_queue", "output is written synchronously")
    | _harmless("output_paths", "output goes to stderr or stdout"),
    FileSettings: _COMPRESSION_LEVEL | _rejected("encoding group_by"),
    FileStorageSettings: _harmless(
        "max_size", "sending_queue.queue_size limits a queue"
    ),
    FilterSettings: _harmless(
        "metrics metric_conditions profiles profile_conditions", _OTHER_SIGNAL
    ),
    GrpcSettings: _harmless("dialer", _CONNECTIONS) | _rejected("middlewares"),
    HealthCheckSettings: _HTTP_SERVER
    | _harmless(
        "idle_timeout include_metadata keep_alives_enabled max_request_body_size "
        "read_header_timeout read_timeout transport write_timeout",
        _CONNECTIONS,
    )
    | _harmless("check_collector_pipeline", "the check reports the state of the store")
    | _harmless("cors response_headers", "the response headers are fixed")
    | _rejected("auth component_health grpc http use_v2"),
    HttpSettings: _HTTP_SERVER,
    LogProperties: _PATTERN_CACHE,
    MatchSettings: _PATTERN_CACHE | _rejected("metric_names"),
    MemoryLimiterSettings: _harmless(
        "ballast_size_mib garbage_collector "
        "max_gc_interval_when_hard_limited max_gc_interval_when_soft_limited "
        "min_gc_interval_when_hard_limited min_gc_interval_when_soft_limited",
        "it tunes Go's garbage collector",
    ),
    OtlpGrpcSettings: _EXPORTER
    | _harmless("balancer_name wait_for_ready", _CONNECTIONS),
    OtlpHttpSettings: _EXPORTER
    | _COMPRESSION_LEVEL
    | _harmless(
        "disable_keep_alives force_attempt_http2 http2_ping_timeout "
        "http2_read_idle_timeout idle_conn_timeout max_conns_per_host max_idle_conns "
        "max_idle_conns_per_host",
        _CONNECTIONS,
    )
    | _harmless("cookies", "cookies are always returned to the server")
    | _harmless("profiles_endpoint", _OTHER_SIGNAL),
    QueueSettings: _harmless(
        "wait_for_result", "a request is acknowledged once it is on disk"
    )
    | _rejected("blocking", "use block_on_overflow"),
    RedactionSettings: _rejected("db_sanitizer url_sanitizer"),
    ResourceDetectionSettings: _harmless(
        "fail_on_missing_metadata refresh_interval retry timeout",
        "the detectors run once, at startup",
    )
    | _harmless(
        "akamai aks alibaba_ecs azure azureappservice azurecontainerapps azurefunctions "
        "consul digitalocean docker ec2 ecs eks elasticbeanstalk gcp heroku hetzner "
        "ibmcloud_classic ibmcloud_vpc k8s_api k8snode kubeadm lambda nova openshift "
        "oraclecloud scaleway tencent_cvm upcloud vultr",
        "only the env and system detectors are supported",
    ),
    TailSamplingSettings: _harmless(
        "tail_storage", "pending traces are always on disk"
    ),
    TlsSettings: _TLS
    | _harmless(
        "ca_file ca_pem include_system_ca_certs_pool",
        "clients are verified only with client_ca_file",
    ),
    TransformSettings: _harmless("metric_statements profile_statements", _OTHER_SIGNAL)
    | _rejected("flatten flatten_data"),
    ZipkinSettings: _HTTP_SERVER,
}
