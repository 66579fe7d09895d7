"""Aggregation of metrics, which replaces the SDK's meter provider under ``zerostate run``."""
