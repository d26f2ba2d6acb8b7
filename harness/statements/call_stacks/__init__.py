"""Shows where the threads and tasks of a Python node are waiting.

This folder is put on the `PYTHONPATH` of local nodes, so that Python runs `sitecustomize.py` at their start.
Read that file first.
"""
