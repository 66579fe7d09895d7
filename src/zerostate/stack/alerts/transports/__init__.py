"""The formats of notifications, and the clients that send them."""
