"""Reads the functions of an unmodified server from its binary, and finds the places at which to delay it.

Read `table.py` first. Only `reading.py` and the modules that it uses import pyelftools and capstone, so
neither a run that finds its table in the cache nor the tracer loads them.

table          the functions of a program with their places, and the cache of such tables
reading        makes a table, or says why a program cannot have one
go, native     the functions of Go, and those of C, C++ and Rust; both return `symbols`
dwarf_lines, mangling   the lines and the names of native functions
disassembly    the places in one function
choice         the places of one injection
news           how a search learns which functions have run
"""
