"""Callbacks that run when a module is imported, so that patching it does not load it."""

import functools
import logging
import sys
import traceback
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import Any, Final, final

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME

_Callback = Callable[[ModuleType], None]

_PENDING: Final[dict[str, list[_Callback]]] = {}
_SEARCHING: Final[set[str]] = set()


def when_imported(name: str, callback: _Callback) -> None:
    """Call `callback` with the module `name`, now or at the end of its import."""
    if name in sys.modules:
        _call(callback, sys.modules[name])
        return
    _PENDING.setdefault(name, []).append(callback)
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)


def after_patching(callback: Callable[[], None]) -> None:
    """Call `callback` now or, if the caller is inside gevent's ``patch_all``, at its end."""
    monkey = getattr(sys.modules.get("gevent.monkey"), "__dict__", None)
    if not any(
        frame.f_globals is monkey and frame.f_code.co_name == "patch_all"
        for frame, _ in traceback.walk_stack(sys._getframe())  # noqa: SLF001  # documented
    ):
        callback()
        return
    events, call_once = sys.modules["gevent.events"], functools.cache(callback)
    events.subscribers.append(
        lambda event: isinstance(event, events.GeventDidPatchAllEvent) and call_once()
    )


def _call(callback: _Callback, module: ModuleType) -> None:
    try:
        callback(module)
    except Exception as error:  # noqa: BLE001  # a new version of the module must still import
        logging.getLogger("zerostate.telemetry").warning(
            "telemetry: cannot adapt %s: %r", module, error
        )


@final
class _Finder:
    @staticmethod
    def find_spec(
        name: str,
        path: Sequence[str] | None = None,  # noqa: ARG004  # the finder protocol
        target: ModuleType | None = None,  # noqa: ARG004  # likewise
    ) -> ModuleSpec | None:
        finders: list[Any] = sys.meta_path
        if type(finders[0]).__name__ == "AssertionRewritingHook" and _Finder in finders:
            # pytest's finder would hide the import of a plugin. Any other stays first,
            # because its owner may remove it by position. The caller's iteration is
            # unaffected, because later finders stay in place.
            finders[:] = sorted(finders, key=lambda finder: finder is not _Finder)
        if name not in _PENDING or name in _SEARCHING:
            return None
        _SEARCHING.add(name)
        try:
            spec: Any = find_spec(name)
        finally:
            _SEARCHING.discard(name)
        if spec is None or not hasattr(spec.loader, "exec_module"):
            return None
        spec.loader = _Loader(spec.loader, _PENDING[name])
        return spec  # type: ignore[no-any-return]  # `Any` only for the duck-typed loader


@final
class _Loader:
    def __init__(self, loader: Any, callbacks: list[_Callback]) -> None:  # noqa: ANN401  # any loader
        self._loader = loader
        self._callbacks = callbacks

    def __getattr__(self, name: str) -> object:
        return getattr(self._loader, name)

    def exec_module(self, module: Any) -> None:  # noqa: ANN401  # `__spec__` is set by now
        module.__loader__ = module.__spec__.loader = self._loader
        with HIDDEN_FRAME:
            self._loader.exec_module(module)
        # Python binds a submodule only afterwards, but a callback may use its full name.
        package, _, name = module.__name__.rpartition(".")
        if package in sys.modules:
            setattr(sys.modules[package], name, module)
        for callback in self._callbacks:
            _call(callback, module)
