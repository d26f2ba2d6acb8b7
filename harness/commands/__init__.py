"""The commands of `harness`, one module each.

`harness/cli.py` lists them. Read `run.py` first, and `output.py` for the exit codes of verdicts. Three
commands need a folder of their own: `demos/` for `demo`, `mutants/` for `fuzz --mutants`, and `web_server/`
for `serve`.

`add_to` adds the options to a parser. `run` gets the parsed arguments and the original words, and returns the
exit code. A command with further ones sets such a function as `command` in the parser of each.
"""
