"""`harness fuzz --mutants`: plants bugs in a copy of the source, and measures how soon each is found.

Read `changes.py` first, which describes a bug as data. `trials.py` then searches the changed system.
"""
