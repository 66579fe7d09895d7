"""Commands that find, show, import, export and verify traces."""
