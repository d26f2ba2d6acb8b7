"""The search that aims at what an application was seen to do (docs/design/search.md)."""
