"""Reaches machines."""
