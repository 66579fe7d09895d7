"""The names and titles that views show for services, spans and traces."""
