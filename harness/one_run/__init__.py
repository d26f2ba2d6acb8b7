"""Carries out one run and has it analyzed, either with a run directory or as a trial that keeps only its
outcome."""
