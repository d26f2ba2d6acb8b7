"""`harness fuzz`: many simulated runs, each with settings drawn from its own seed.

draw        the plan of a seed
single_run  the run of one seed
campaign    the runs of many seeds on an executor, and the folder of their results
mutants     broken systems, as changes of source text
searches    how soon runs of one of them fail, and the smallest run
"""
