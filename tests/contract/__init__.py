"""Suites that every implementation of an interface must pass.

This file makes the directory a package, so that pytest stops the ClickHouse server after
its last test. An idle server takes CPU time for every table that the tests have created.
"""
