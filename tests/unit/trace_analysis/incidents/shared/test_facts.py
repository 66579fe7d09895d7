"""Tests of the conversion of facts to text."""

import re
from pathlib import Path

import pytest

from zerostate.trace_analysis import incidents
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.shared.templates import TEMPLATES


@pytest.mark.parametrize("text", ["{step}", "{0.__class__}", "}{", "^?"])
def test_value_is_never_read_as_a_template(text):
    nested = fact("detail", symptom=fact("failure", step=text, error=text))

    assert str(nested) == f": {text} failed with {text}"


def test_fact_that_was_stored_without_a_later_field_has_a_text():
    assert not [kind for kind in TEMPLATES if "None" in str(fact(kind))]


def test_every_kind_in_the_source_has_a_template():
    sources = (
        each.read_text() for each in Path(incidents.__file__).parent.rglob("*.py")
    )

    kinds = set(re.findall(r'(?<![\w.])fact\(\s*"(\w+)"', "".join(sources)))

    assert {"failure"} < kinds <= TEMPLATES.keys()
