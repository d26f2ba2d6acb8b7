"""Which rounds may share one start of a cluster, without making a correct system fail."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from stormcellar.harness.core.interfaces.delays import may_pause
from stormcellar.harness.core.interfaces.fault import FaultSpec, Trait
from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


def faults_of(programs: Iterable[Program]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(fault for program in programs for fault in program.faults))


class FaultConflicts:
    """The rules for combining faults on the system of this `plan`."""

    def __init__(self, plan: Plan) -> None:
        self._known = catalog.known_faults(plan.own_faults)
        self._excusing = set(plan.expected_exits.values())

    def allows(self, programs: Sequence[Program]) -> bool:
        """Whether these may follow each other, before the final restart. A cluster that has lost the data of
        one node is spared damage to the files of another."""
        traits = self._traits(faults_of(programs))
        has_both = len(programs) > 1 and traits >= {Trait.DAMAGES, Trait.LOSES_DATA}
        return not has_both and not any(map(self.wears, programs[:-1]))

    def wears(self, program: Program) -> bool:
        """Whether it may rightly do harm in later rounds, whose plans would not explain that."""
        for spec in map(FaultSpec.parse, program.faults):
            is_excusing = spec.name in self._excusing or ("pause" in self._excusing and may_pause(spec))
            if is_excusing or any(kind.exits for kind in self._known[spec.name].asked_kinds(spec.kind)):
                return True
        return not self._traits(program.faults).isdisjoint({Trait.DAMAGES, Trait.UPGRADES})

    def damages(self, program: Program) -> bool:
        """Whether a node may refuse to start for good after it."""
        return Trait.DAMAGES in self._traits(program.faults)

    def only_disturbs(self, program: Program) -> bool:
        """Whether all nodes take part throughout."""
        return program.arm is None and self._traits(program.faults) <= {Trait.DISTURBS, Trait.DELAYS}

    def ends_in_recovery(self, program: Program) -> bool:
        """Whether its steps are likely to come after its last move, so that a further fault can meet a
        hold."""
        around = program.unarmed
        return len(around.injections) < 2 and all(
            trait.leaves_behind for trait in self._traits(around.faults)
        )

    def _traits(self, faults: Iterable[str]) -> set[Trait]:
        return {self._known[spec.name].trait(spec.kind) for spec in map(FaultSpec.parse, faults)}
