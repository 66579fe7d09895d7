"""Related products. The fault laboratory commits a slow version of this module."""

CANDIDATE_COUNT = 6000


def related_products(product_id: int) -> list[int]:
    candidates = [product_id * 7 + offset for offset in range(CANDIDATE_COUNT)]
    return without_duplicates(candidates)


def without_duplicates(product_ids: list[int]) -> list[int]:
    return list(dict.fromkeys(product_ids))
