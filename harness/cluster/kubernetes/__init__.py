"""The cluster `kubernetes`: pods that were running before the run, and that their controllers replace.

kubectl.py   calls the user's kubectl
pods.py      what the API server says about a pod, and which pod stands for which node
"""
