"""The reading of spans: what their attributes mean, their roles, and the outcomes of their requests."""
