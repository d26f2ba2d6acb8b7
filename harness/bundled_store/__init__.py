"""What the harness knows about the bundled store: its messages, replicas, members and simulated nodes.

Read `calls.py` first, which turns the operations of a workload into messages of the store. `promises.py`
says what each level promises, and `sim/` has the simulated nodes.

The rest of the harness reaches this package only through the store's description,
`stormcellar/systems/store.py`, so the test of a service never imports it.
"""
