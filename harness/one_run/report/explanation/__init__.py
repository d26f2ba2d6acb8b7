"""The explanation of a failure: a few requests side by side, with the lines of the application that matter.

Read `value.py` first.

`value.py` defines the one value from which every output is rendered. `build.py` makes it from any steps, and
`of_run.py` from a recorded run. They learn the facts from `scene.py`, `jobs.py`, `trail.py` and
`patterns.py`, and the remedy from `remedy_choice.py`. `text.py` renders it for terminals, files and JUnit's
XML, and `../html/explanation.py` for the page.
"""
