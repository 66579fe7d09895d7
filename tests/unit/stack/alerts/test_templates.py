"""Label and annotation templates."""

import pytest

from zerostate.stack.alerts.templates import Template

_LABELS = {"resource.service.name": "shop", "code": "{{ $value }}"}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{{ $labels.resource.service.name }}!", "shop!"),
        ('{{index $labels "resource.service.name"}}', "shop"),
        ("{{ $value }}", "0.123457"),
        ("{{$value|humanizePercentage}}", "12.35%"),
        ("{{ $value | humanizeDuration }}", "123.5ms"),
        ("100 % {x}", "100 % {x}"),
    ],
)
def test_value_and_labels_are_substituted(text, expected):
    template = Template(text)

    assert template.problem(frozenset(_LABELS)) == ""
    assert template.render(_LABELS, 0.123456789) == expected


def test_label_values_are_not_expanded():
    assert Template("{{ $labels.code }}").render(_LABELS, 5) == "{{ $value }}"


@pytest.mark.parametrize(
    ("value", "text"),
    [(5.0, "5"), (1234567.0, "1234567"), (0.5, "0.5"), (-2.0, "-2")],
)
def test_integers_are_rendered_in_full(value, text):
    assert Template("{{ $value }}").render({}, value) == text


@pytest.mark.parametrize(
    ("value", "text"),
    [(2.5, "2.5s"), (90.0, "1m 30s"), (3725.0, "1h 2m 5s"), (-0.25, "-250ms")],
)
def test_humanize_duration(value, text):
    assert Template("{{ $value | humanizeDuration }}").render({}, value) == text
