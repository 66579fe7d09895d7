"""A fault laboratory of open-source applications; see `record_application.py`."""
