"""The cluster `kubernetes`: pods that were running before the run, and that their controllers replace.

cluster.py      puts the parts together
target.py       the user's options, which no plan stores
examination.py  the guards; `rights.py` has the rights that a run needs
kubectl.py      calls the user's kubectl
pods.py         what the API server says about a pod, and which pod stands for which node
manager.py      the backend of the attached cluster; `lives.py` follows the logs
replacement.py  the fault `pod`
resolver.py     leads clients to the addresses that only exist inside
services.py     finds the proxies on the clients' way

The rest concerns our own pods (`own_pods.py`), which run the programs in `agents/`:

agent_link.py   starts one, and talks to it
relay.py        carries the clients' connections
helpers.py      the privileged pods, for `partitions.py` and `servers.py`; their image is in `Dockerfile`
"""
