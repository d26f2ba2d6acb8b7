"""The runs of a search on the workers of a Dask cluster."""
