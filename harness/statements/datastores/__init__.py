"""Everything that is particular to one kind of database: its protocol, its statements and its contents."""
