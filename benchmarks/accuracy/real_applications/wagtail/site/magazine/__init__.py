"""The content types of the magazine."""
