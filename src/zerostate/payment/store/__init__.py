"""SQLite storage of channels and payments."""
