"""Per-segment pre-aggregations: span metrics and service graph edges."""
