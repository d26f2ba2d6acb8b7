"""A key that many clients change at once. Its changes are combined into one commit, at one owner.

Read `combining.py` first, and then `forwarder.py`.
"""
