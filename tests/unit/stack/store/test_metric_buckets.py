"""Quantile limits of histogram buckets."""

import numpy as np

from zerostate.stack.store.metrics.buckets import Layout, quantile_limits


def test_quantile_limit_in_the_zero_bucket_is_not_negative_zero():
    layout = Layout(np.array([4.0, 0.0]), np.array([8.0, 0.0]))
    count, mean, low, high, weights = np.array([[100.0], [2.0], [0.0], [5.0], [1.0]])
    lowest, _ = quantile_limits(
        {layout: np.array([[40.0, 60.0]])}, 0.5, (count, mean), (low, high), weights
    )
    assert str(lowest[0]) == "0.0"
