"""The ranking of database statements."""
