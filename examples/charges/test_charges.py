import sys
from collections import Counter

import httpx
from stormcellar import Refused, Scenario, Service, eventually, invariant, operation

http = httpx.Client(timeout=1)


class Charges(Scenario):
    @operation(retry=True)  # sent again with the same id until the outcome is known
    def order(self, node, id, random):
        response = http.post(f"{node.url}/orders/{id}", params={"sku": random.choice("abc")})
        if response.status_code == 409:
            raise Refused("sold out")
        response.raise_for_status()

    @invariant  # at any time, also during faults
    def stock_is_never_negative(self, node):
        assert min(http.get(f"{node.url}/stock").raise_for_status().json().values()) >= 0

    @eventually(within="30s")  # after the faults have ended
    def each_order_is_charged_once(self, node, history):
        charges = Counter(http.get(f"{node.url}/charges").raise_for_status().json())
        for order in history.ok("order"):
            assert charges[order.id] == 1, order


def test_charges(chaos_run):
    uvicorn = [sys.executable, "-m", "uvicorn", "charges:app", "--host", "{host}", "--port", "{port}"]
    service = Service(uvicorn, nodes=1, env={"CHARGES": "{data}/charges"})
    chaos_run(service, Charges)
