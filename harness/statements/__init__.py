"""Steps: the requests between nodes, read from their protocols, with the rows and keys that they use."""
