"""The grouping of symptoms by their cause."""
