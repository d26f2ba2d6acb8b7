"""The requests of the bundled clients as commands for bash, for the script of a finding.

Each module has the shell `FUNCTIONS` for one kind of server, and a function `request` that uses them. Its
`dump` may get the path of a difference after the namespace, and then prints only that part."""
