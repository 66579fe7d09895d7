"""The embedded store: a write-ahead log, and Parquet segments queried with DuckDB."""
