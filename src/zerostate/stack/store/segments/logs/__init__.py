"""The log record store and its queries."""
