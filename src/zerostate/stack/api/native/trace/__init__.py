"""The endpoints of a single trace."""
