"""The sampling weight and the service of each span in a table."""

from typing import Any, Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from zerostate._base.caches import memoise
from zerostate.stack.store.model.json_text import resource_from_text
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.stack.store.model.service_identity import Service

_CACHE_BYTES: Final = 8 * 10**6
"""Size of the resource cache. Successive segments mostly share their resources."""

DENSE: Final = 8
"""Maximum ratio of key range to key count at which a lookup table is faster than sorting."""


def encoded(column: pa.ChunkedArray) -> tuple[npt.NDArray[Any], list[Any]]:
    """Return the dictionary index of each value, and the dictionary; null becomes ""."""
    values = column.unify_dictionaries().combine_chunks()
    if not pa.types.is_dictionary(values.type):
        values = values.dictionary_encode()
    distinct = values.dictionary.to_pylist()
    if not values.null_count:
        return values.indices.to_numpy(), distinct
    indices = values.indices.cast(pa.int32()).fill_null(len(distinct))
    return indices.to_numpy(), [*distinct, ""]


def unique_inverse(keys: npt.NDArray[Any]) -> tuple[npt.NDArray[Any], npt.NDArray[Any]]:
    """Return ``np.unique(keys, return_inverse=True)``; narrow ranges need no sort."""
    lowest = keys.min() if len(keys) else 0
    width = int(keys.max(initial=lowest)) - int(lowest) + 1
    if width > DENSE * len(keys):
        return np.unique(keys, return_inverse=True)
    offsets = (keys - lowest).astype(np.intp, copy=False)
    is_used = np.zeros(width, bool)
    is_used[offsets] = True
    used, ranks = np.flatnonzero(is_used), np.empty(width, np.intp)
    ranks[used] = np.arange(len(used))
    return used + lowest, ranks.take(offsets)


def weights_of(table: pa.Table) -> npt.NDArray[np.float64] | None:
    """Return the sampling weight of each span, or None if all are 1."""
    if table["trace_state"].null_count == len(table):
        return None
    indices, states = encoded(table["trace_state"])
    weights = np.array([weight_of(state) for state in states], np.float64)
    return None if (weights == 1).all() else weights[indices]


def services_of(table: pa.Table) -> tuple[npt.NDArray[Any], list[Service]]:
    """Return the service index of each span, and the distinct services."""
    indices, resources = encoded(table["resource"])
    services: dict[Service, int] = {}
    numbers = [services.setdefault(_service(text), len(services)) for text in resources]
    return np.array(numbers, np.int64).take(indices), list(services)


@memoise(_CACHE_BYTES)
def _service(resource_text: str) -> Service:
    return Service.of(resource_from_text(resource_text)[0])
