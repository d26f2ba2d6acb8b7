"""Stands in for the script `wakaq-worker`."""

from wakaq.cli import worker

worker()
