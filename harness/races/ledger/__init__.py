"""The ledger of the places that write, which the search's process makes from one run of the tests.

Read `places.py` first.

places      classes each place as guarded, suspect or unknown, and names the rivals of each suspect
first_uses  keeps a row that is created on first use from making each page a writer
changes     finds the requests that a change has touched, for `--races-since`
comparison  says which hazards that change has brought, and which guards it has lost
"""
