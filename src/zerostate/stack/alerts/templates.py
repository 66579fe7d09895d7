"""Label and annotation templates with ``{{ $value }}`` and ``{{ $labels.name }}``.

Substitution is a single pass, so span data is never interpreted as a template.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from zerostate.stack.alerts.expression import format_number, label_name

_PLACEHOLDER: Final = re.compile(r"\{\{-?\s*(.*?)\s*-?\}\}", re.DOTALL)
_VALUE: Final = re.compile(r"\$value(?:\s*\|\s*(\w+))?")
_LABEL: Final = re.compile(r'\$labels\.(\S+)|index\s+\$labels\s+"([^"]+)"')

_MINUTE_S: Final = 60
_HOUR_S: Final = 3600


def _percentage(value: float) -> str:
    return f"{value * 100:.4g}%"


def humanize_duration(value: float) -> str:
    if abs(value) < _MINUTE_S:
        return f"{value * 1000:.4g}ms" if abs(value) < 1 else f"{value:.4g}s"
    hours, rest = divmod(round(value), _HOUR_S)
    return (f"{hours}h " if hours else "") + f"{rest // 60}m {rest % 60}s"


_FORMATS: Final[dict[str | None, Callable[[float], str]]] = {
    None: format_number,
    "humanizePercentage": _percentage,
    "humanizeDuration": humanize_duration,
}
"""Formatting functions, named as in Prometheus."""


@dataclass(frozen=True, slots=True)
class Template:
    text: str

    def problem(self, label_names: frozenset[str]) -> str:
        """Validate against the available labels. Return an error message, or "" if valid."""
        for placeholder in _PLACEHOLDER.finditer(self.text):
            inner = placeholder[1]
            if value := _VALUE.fullmatch(inner):
                if value[1] not in _FORMATS:
                    known = " or ".join(name for name in _FORMATS if name)
                    return f"expected {known} after “|”, found “{value[1]}”"
            elif not (label := _LABEL.fullmatch(inner)):
                return (
                    "expected {{ $value }} or {{ $labels.NAME }}, "
                    f"found “{placeholder[0][:80]}”"
                )
            elif label_name(label[1] or label[2]) not in label_names:
                names = ", ".join(sorted(label_names)) or "none (add a by(…) clause)"
                return f"unknown label “{label[1] or label[2]}”; available: {names}"
        return ""

    def render(self, labels: Mapping[str, str], value: float) -> str:

        def substitute(placeholder: re.Match[str]) -> str:
            if match := _VALUE.fullmatch(placeholder[1]):
                return _FORMATS[match[1]](value)
            label = _LABEL.fullmatch(placeholder[1])
            return labels.get(label_name(label[1] or label[2]), "") if label else ""

        return _PLACEHOLDER.sub(substitute, self.text)
