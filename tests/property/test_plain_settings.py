"""The settings parser reads plain JSON unchanged."""

import json
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from zerostate._base.control_characters import looks_ascii_but_is_not
from zerostate._base.settings_file import parse_settings

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(alphabet='",/*\\[]{} \néa'),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(alphabet='",/*'), inner),
    max_leaves=10,
)
# Keys that look like ASCII but contain an invisible character are rejected on purpose.
KEYS = st.text().filter(lambda key: not looks_ascii_but_is_not(key))


@given(settings=st.dictionaries(KEYS, VALUES), indent=st.none() | st.just(2))
def test_plain_json_round_trips(settings, indent):
    text = json.dumps(settings, indent=indent, ensure_ascii=False)

    assert parse_settings(text.encode(), Path("a.json")) == settings
