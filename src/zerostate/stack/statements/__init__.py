"""The counts of database statements, which the Queries view shows."""
