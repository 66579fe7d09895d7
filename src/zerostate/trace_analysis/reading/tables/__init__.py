"""The names of attributes and metrics, and the dialects of senders."""
