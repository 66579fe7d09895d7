"""The mark of the recording that ``zerostate trace import --example`` loads."""

from typing import Final

EXAMPLE_ENVIRONMENT: Final = "zerostate-example"
"""Its deployment environment, which keeps its incidents and errors apart from real ones."""
