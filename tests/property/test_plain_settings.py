"""The settings parser reads plain JSON unchanged."""

import json
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from zerostate._base.settings_file import parse_settings

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(alphabet='",/*\\[]{} \néa'),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(alphabet='",/*'), inner),
    max_leaves=10,
)


@given(settings=st.dictionaries(st.text(), VALUES), indent=st.none() | st.just(2))
def test_plain_json_round_trips(settings, indent):
    text = json.dumps(settings, indent=indent, ensure_ascii=False)

    assert parse_settings(text.encode(), Path("a.json")) == settings
