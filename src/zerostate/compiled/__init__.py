"""Optional mypyc builds of performance-critical modules.

``setup.py`` writes the extension modules to this directory and `finder` imports them.
Without them, the modules run as pure Python.
"""
