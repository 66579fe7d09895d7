"""The benchmarks, which README.md lists."""
