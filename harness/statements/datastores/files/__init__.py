"""The files in the folder `{data}` of a service's programs, as one more data store of a journey.

`names.py` says what a file is for, and to which table it belongs. `state.py` reads and restores the files,
`contents.py` turns each one into text, and `store.py` understands the calls that the simulator reports.
"""
