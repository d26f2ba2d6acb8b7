"""Reads SQL."""
