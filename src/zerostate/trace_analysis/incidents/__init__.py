"""Detection and attribution of changes in many traces. Unlike its parent, it needs NumPy."""
