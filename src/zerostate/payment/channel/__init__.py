"""Channel operations for the payer and the payee."""
