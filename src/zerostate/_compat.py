"""Aliases that keep released import paths working after a move or rename.

A module that no longer exists is synthesised by an import hook. A module that still
exists opts in with ``__getattr__ = alias_getattr(__name__)``, and so does a package whose
import used to load a module that has since moved. Targets are imported on first access.
"""

import sys
from collections.abc import Callable, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

ALIASES: Final[dict[str, dict[str, str]]] = {
    "launcher": {"_base.launcher": "launch report_ready"},
    "payment.store": {
        "payment.store.payment_store": "PaymentStore",
        "payment.store.rows": "ChannelRow PaymentRow PaymentStatus Role",
    },
    "stack.bounds": {"stack.config.bounds": "StoreBounds"},
    "stack.config": {
        "stack.config.settings": "ALERTS_VARIABLE CONFIG_VARIABLE DEFAULT_HOST MAX_PORT"
        " PORT_OPTIONS StackConfig StackUrls default_data_dir"
    },
    "stack.query": {
        "stack.api.native.logs": "LogsApi",
        "stack.api.prometheus.span_metrics": "PrometheusApi",
        "stack.api.routes": "query_routes",
    },
    "stack.tempo": {"stack.api.tempo.routes": "tempo_routes"},
    "telemetry.marks": {
        "telemetry.span_attributes": "record_channel_id record_count record_guild_id"
        " record_message_type record_peer_id record_size record_success record_task_id"
    },
}
"""Released module -> current module -> names, all relative to ``zerostate``.

``Old=New`` maps a released name to a renamed one.
"""

_PREFIX: Final = "zerostate."


def _targets(module: str) -> dict[str, tuple[str, str]]:
    return {
        entry.partition("=")[0]: (_PREFIX + target, entry.rpartition("=")[2])
        for target, entries in ALIASES.get(module.removeprefix(_PREFIX), {}).items()
        for entry in entries.split()
    }


def alias_getattr(module: str) -> Callable[[str], object]:
    """Build a module-level ``__getattr__`` that resolves the aliases of `module`."""

    def resolve(name: str) -> object:
        targets = _targets(module)
        if name == "__all__":
            # Star imports must see the aliases as well as the module's own names.
            own = (
                key
                for key, value in vars(sys.modules[module]).items()
                if not key.startswith("_") and value is not alias_getattr
            )
            return sorted({*own, *targets})
        if f"{module}.{name}".removeprefix(_PREFIX) in ALIASES:
            return import_module(f"{module}.{name}")
        if name not in targets:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        target, attribute = targets[name]
        return getattr(import_module(target), attribute)

    return resolve


class _AliasImporter:
    """Finder and loader for the modules in `ALIASES` that no longer exist."""

    def find_spec(
        self,
        fullname: str,
        _path: Sequence[str] | None = None,
        _target: ModuleType | None = None,
    ) -> ModuleSpec | None:
        if fullname.startswith(_PREFIX) and fullname.removeprefix(_PREFIX) in ALIASES:
            return ModuleSpec(fullname, self)  # type: ignore[arg-type]  # importlib.abc is slow to import
        return None

    def create_module(self, _spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__getattr__"] = alias_getattr(module.__name__)


def install() -> None:
    """Register the import hook last, so that real modules take precedence."""
    sys.meta_path.append(_AliasImporter())
