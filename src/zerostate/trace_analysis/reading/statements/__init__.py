"""The reader of database statements, which Queries, findings, incidents and `diff` share."""
