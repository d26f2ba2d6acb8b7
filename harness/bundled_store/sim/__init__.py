"""The nodes of the bundled store, with their disks and clients, in the simulated world."""
