"""A Django project with the admin, for `benchmarks/applications.py`. With `WAGTAIL=1` it has Wagtail, too."""
