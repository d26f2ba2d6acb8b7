"""Operates the store and etcd with much data, while two clients write.

Read `trial.py` first, and then `for_store.py`.
"""
