"""Migration of data directories from format version 1."""
