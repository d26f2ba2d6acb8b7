"""A blog that welcomes each new author with a first post."""
