"""Lists of attribute names say if the resources that they come from are truncated."""

import asyncio

import pytest

from kit.stack.spans import batch, of_service, span
from zerostate.stack.store import DurableStore


@pytest.mark.parametrize("has_own_keys", [False, True])
def test_attribute_listing_is_marked_only_if_resource_keys_are_missing(
    tmp_path, has_own_keys
):
    groups = [
        of_service(
            "web",
            span(number, 1),
            resource=((f"key{number * has_own_keys}", f"{number:01000}"),),
        )
        for number in range(1, 101)
    ]

    async def listing(*batches):
        store = DurableStore.open(tmp_path)
        try:
            for each in batches:
                await store.write(each)
            names = {each.name for each in await store.reader.attributes()}
            return "key100" in names, await store.reader.truncated_listings()
        finally:
            await store.aclose()

    expected = (False, {"attributes"} if has_own_keys else set())
    assert asyncio.run(listing(batch(*groups))) == expected
    assert asyncio.run(listing()) == expected
