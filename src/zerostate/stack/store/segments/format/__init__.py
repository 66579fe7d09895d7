"""The segment file format: Parquet columns, metadata and Bloom filters."""
