"""Wording: the title, summary and advice of an incident, and the text of logged decisions."""
