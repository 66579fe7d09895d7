"""The applications that test_servers.py runs on each server."""
