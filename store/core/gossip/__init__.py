"""Membership and failure detection, by SWIM with Lifeguard. See docs/design/swim.md.

Read `swim.py` first.
"""
