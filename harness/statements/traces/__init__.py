"""Traces: what every node did for each operation. See docs/how-to/fuzzing.md."""
