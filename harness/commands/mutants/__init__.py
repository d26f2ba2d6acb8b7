"""`harness fuzz --mutants`: plants bugs in a copy of the source, and measures how soon a search finds
each."""
