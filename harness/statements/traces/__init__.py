"""Traces: what every node did for each operation. See docs/how-to/fuzzing.md.

Read `recorder.py` first. `otlp.py` has OpenTelemetry's format, in which they are stored.
"""
