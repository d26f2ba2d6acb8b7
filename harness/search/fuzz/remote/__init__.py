"""The runs of a search on the workers of a Dask cluster.

Read `executor.py` first. `parcel.py` packs what a worker needs, and `worker.py` runs there.
"""
