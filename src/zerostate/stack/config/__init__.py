"""Stack settings and their parsers."""

from zerostate._compat import alias_getattr

__getattr__ = alias_getattr(__name__)
