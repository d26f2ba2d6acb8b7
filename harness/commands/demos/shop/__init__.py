"""The shop that the demo `services` runs, as a monolith and as three services.

Read `parts.py` first, because both `one_program.py` and `three_services.py` call its functions.
"""
