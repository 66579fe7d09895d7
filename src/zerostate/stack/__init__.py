"""The tracing stack: one process that receives, stores and displays traces and logs.

It never imports the peer network; the two communicate only over OTLP.
"""

from typing import TYPE_CHECKING

from zerostate import _compat
from zerostate.stack.config.settings import StackConfig as StackConfig
from zerostate.stack.config.settings import StackUrls as StackUrls
from zerostate.stack.config.settings import default_data_dir as default_data_dir

# A visible __getattr__ would hide misspelt names from type checkers.
if not TYPE_CHECKING:
    __getattr__ = _compat.alias_getattr(__name__)
