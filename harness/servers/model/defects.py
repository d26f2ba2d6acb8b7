"""What a search knows about the bugs behind its failed namespaces.

One bug changes several paths, and different bugs change the same one. So this knowledge never decides that a
failure is a known one. It only tells `sorting/` which experiments to make.
"""

from __future__ import annotations

import msgspec

from stormcellar.checkers.dumps.check import NAME, name_of
from stormcellar.checkers.dumps.namespaces import is_among
from stormcellar.checkers.dumps.records import Script, verb_of
from stormcellar.checkers.verdict import Cause
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


class Defect(msgspec.Struct, frozen=True):
    """One form of a bug. Its `script` was shrunk towards the `symptom`, and its last command, which is called
    *guilty*, brings about all these `symptoms`."""

    symptom: str
    severity: int
    script: Script
    symptoms: frozenset[str]
    words: frozenset[str] = frozenset()
    """Only release 0.6.0 has stored this field and the next one, from which it guessed."""
    earlier: frozenset[str] = frozenset()
    consequences: frozenset[str] = frozenset()
    """The symptoms into which further commands have turned its own."""
    form_of: str = ""
    """The name of the finding to which it belongs, if another form has given that its name."""
    accepted_by: str = ""
    """The text of `--accept` that names this bug."""
    task_change: str = ""
    """If only a task such as a compaction shows it, a digest of the change that this makes."""
    is_general: bool = False
    """Whether any command shows it, so that it names none, and no removal can rule it out."""

    @property
    def name(self) -> str:
        return self.symptom if self.is_general else name_of(self.symptom, self.script)

    @property
    def finding(self) -> str:
        return self.form_of or str(Cause(NAME, (self.name,)))

    def may_cause(self, symptom: str) -> bool:
        return is_among(symptom, self.symptoms | self.consequences)

    def suspects(self, command: str) -> bool:
        """Whether the command is of the same kind as the guilty one."""
        return not self.is_general and verb_of(command) == verb_of(self.script.commands[-1])
