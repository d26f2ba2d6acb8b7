"""Reads and restores the contents of a service's databases while the application keeps its connections."""
