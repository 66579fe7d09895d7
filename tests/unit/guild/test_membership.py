"""`guild.membership`: member lookup and roles."""

from zerostate.guild.membership import Member, Membership
from zerostate.ids import new_guild_id

CREATOR = Member("c", "creator", ())
WITNESS = Member("a", "member", ("witness",))
EXECUTOR = Member("b", "executor", ("wasm", "witness"))
MEMBERSHIP = Membership(new_guild_id(), 3, (CREATOR, WITNESS, EXECUTOR))


def test_creator_returns_creator_member():
    assert MEMBERSHIP.creator is CREATOR


def test_find_looks_up_member_by_id():
    assert MEMBERSHIP.find("b") is EXECUTOR
    assert MEMBERSHIP.find("nobody") is None


def test_offering_filters_by_capability_in_join_order():
    assert MEMBERSHIP.offering("witness") == (WITNESS, EXECUTOR)
    assert MEMBERSHIP.offering("gpu") == ()
