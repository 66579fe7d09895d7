"""Browser tests of the web UI.

This file makes the directory a package, so that pytest closes the shared browser after
its last test. No other test can start an event loop while Playwright is running.
"""
