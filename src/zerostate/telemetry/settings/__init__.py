"""Resolution and validation of the settings of the library."""
