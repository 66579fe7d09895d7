"""SQLite storage of channels and payments."""

from zerostate._compat import alias_getattr

__getattr__ = alias_getattr(__name__)
