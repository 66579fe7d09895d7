"""The cost of tracing per request of real servers; `__main__` describes the benchmark."""
