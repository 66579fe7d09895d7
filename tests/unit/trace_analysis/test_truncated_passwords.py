"""A truncated password is masked even if it starts like a list of addresses."""

import pytest

from zerostate._base.redaction.messages import without_secrets


@pytest.mark.parametrize("user_info", ["shop:1234,a!b", "shop,eu:hunter2"])
def test_password_after_an_apparent_address_is_masked(user_info):
    assert without_secrets(f"pg://{user_info}…") == "pg://REDACTED…"
