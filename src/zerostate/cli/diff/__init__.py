"""``zerostate diff``."""
