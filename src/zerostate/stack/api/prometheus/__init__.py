"""The ``/metrics`` endpoint: span metrics and self-monitoring metrics."""
