"""The model of a request that all views share: its spans, its operation and its outcome."""
