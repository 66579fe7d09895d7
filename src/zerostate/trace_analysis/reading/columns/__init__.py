"""The reading of many traces at once, with NumPy."""
