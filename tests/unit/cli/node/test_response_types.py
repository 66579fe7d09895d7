"""Consistency of the CLI's response types with the node's views."""

from dataclasses import fields

import pytest

from zerostate.cli.node.channel import ChannelEntry, SettlementEntry
from zerostate.cli.node.guild import GuildEntry, MemberEntry
from zerostate.guild import GuildView, MemberView
from zerostate.payment import ChannelView, Settlement


def names(kind):
    return set(getattr(kind, "__struct_fields__", ())) or {
        field.name for field in fields(kind)
    }


@pytest.mark.parametrize(
    ("entry", "view", "added"),
    [
        (ChannelEntry, ChannelView, set()),
        (SettlementEntry, Settlement, {"trace_url"}),
        (GuildEntry, GuildView, set()),
        (MemberEntry, MemberView, set()),
    ],
)
def test_entry_fields_exist_in_node_view(entry, view, added):
    assert names(entry) <= names(view) | added
