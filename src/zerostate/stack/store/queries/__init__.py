"""Engine-independent query layer for SQL storage backends."""
