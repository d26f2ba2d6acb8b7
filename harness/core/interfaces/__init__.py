"""What workloads and faults implement and use. They import nothing else of the harness but the generators and
`core/interfaces/cluster.py`."""
