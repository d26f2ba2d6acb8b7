"""Decides which nodes own a key, and moves the data when that changes. See docs/design/ownership.md.

Read `ring.py` first, and then `layout.py`.
"""
