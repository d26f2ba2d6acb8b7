"""The answers to the harness' questions about the bundled store."""

from __future__ import annotations

from stormcellar.harness.bundled_store.calls import message, operations_at
from stormcellar.harness.bundled_store.operator import ROLES, Operator, roles_of
from stormcellar.harness.bundled_store.padding import value_limits
from stormcellar.harness.bundled_store.promises import expected
from stormcellar.harness.cluster.membership import StoreMembership
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import NotSent
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.store.core.coordinator import refusal
from stormcellar.store.core.ownership.layout import Placement, first_layout


class Rules:
    """Implements `StoreRules`."""

    role_names: tuple[str, ...] = ROLES
    roles = staticmethod(roles_of)
    operations_at = staticmethod(operations_at)
    expected = staticmethod(expected)
    value_limits = staticmethod(value_limits)

    def operator(self, cluster: StoreMembership) -> Operator:
        return Operator(cluster)

    def placement(self, plan: Plan) -> Placement:
        return Placement(first_layout(plan.nodes, plan.replication))

    def refusal(self, call: Call, plan: Plan) -> str:
        try:
            body = message(call._replace(level=call.level or plan.level))
        except NotSent:
            return "the bundled store does not have it"
        return refusal(body, self.placement(plan)) or ""
