"""The products of a shop."""
