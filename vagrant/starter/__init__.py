"""Starts the virtual machines of a lab, inside the namespaces that `lab.sh` has made.

It uses only the standard library, so that `lab.sh` works with the system's Python.
"""
