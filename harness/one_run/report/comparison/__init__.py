"""The comparison of two recorded runs, for `harness compare` and `harness serve`.

Read `runs.py` first. `significance.py` tells a real difference from noise, and `words.py` describes it.
"""
