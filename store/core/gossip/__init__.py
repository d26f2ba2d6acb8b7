"""Membership and failure detection, by SWIM with Lifeguard. See docs/design/ownership.md#gossip.

Read `swim.py` first.
"""
