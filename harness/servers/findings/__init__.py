"""What a search has found so far. Read `journal.py` first.

journal          stores all results, and derives the rest from them
stored_result    a result as one of its lines
journal_summary  what later searches read in its place
finding          the failures that have one cause
varying          crashes whose message has another id each time
inconclusive     the rounds in which the server may have stopped working
earlier          the findings of the search before this one
format_9         reads the results of earlier releases
"""
