"""Presents a search to its user. Read `search_report.py` first.

search_report  keeps the terminal, the page and the files for CI up to date
overview       groups and ranks the findings
headline       the one-line form of a finding
summary        the other sentences that the terminal and the page share
page           the HTML page
"""
