"""Stack settings and their parsers."""

from zerostate.stack.config.settings import (
    ALERTS_VARIABLE,
    CONFIG_VARIABLE,
    DEFAULT_HOST,
    MAX_PORT,
    PORT_OPTIONS,
    StackConfig,
    StackUrls,
    default_data_dir,
)

__all__ = [
    "ALERTS_VARIABLE",
    "CONFIG_VARIABLE",
    "DEFAULT_HOST",
    "MAX_PORT",
    "PORT_OPTIONS",
    "StackConfig",
    "StackUrls",
    "default_data_dir",
]
