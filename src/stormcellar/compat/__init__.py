"""Code that only serves programs which were written for earlier releases.

Nothing else imports it. Those programs get here through their old imports, which `old_names.py` redirects.
"""
