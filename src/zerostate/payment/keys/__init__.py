"""Storage, encryption and backup of the payment key."""
