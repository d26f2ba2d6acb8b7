"""The names of consistency models, for `--expect`, in a module that is quick to import."""

from __future__ import annotations

from typing import Final

from stormcellar.checkers.transactions.models import IMPLIED
from stormcellar.checkers.transactions.models import MODELS as OF_TRANSACTIONS

READ_AFTER_WRITE: Final = "read-after-write"
MODELS: Final = {
    "linearizable": "linearizable",
    "sequential": "sequentially consistent",
    "causal": "causally consistent",
    "sessions": "consistent within sessions",
    READ_AFTER_WRITE: "read-after-write consistent",
    "eventual": "free of values that were never written",
}
"""Those of registers, from the strongest to the weakest, as `checkers/promises.py` judges them. Only
`linearizable` implies `read-after-write`, because the models between them ignore real time.
docs/reference/checkers/README.md#promises has the rules of each."""

EXPECTED: Final = tuple(dict.fromkeys([*MODELS, *OF_TRANSACTIONS]))
"""All names. `causal` is a model of both."""

ALLOWED: Final = (
    f"for registers: {', '.join(MODELS)}; for transactions: {', '.join(IMPLIED)}, optionally with the "
    "prefix strong-session- or strong-, and strict-serializable"
)
"""The names in a sentence."""


def near(name: str) -> list[str]:
    """At most three names that are similar to an unknown one, or that it abbreviates."""
    from difflib import get_close_matches  # only a wrong name needs it

    plain = "-".join(name.lower().replace("_", " ").replace("-", " ").split())
    by_initials = [
        candidate for candidate in EXPECTED if plain == "".join(word[0] for word in candidate.split("-"))
    ]
    return by_initials or get_close_matches(plain, EXPECTED, 3, 0.5)


def demand_model(name: str) -> None:
    """Raises `ValueError` for an unknown name."""
    if name not in EXPECTED:
        found = near(name)
        others = f"did you mean {' or '.join(found)}?" if found else ALLOWED
        raise ValueError(f"unknown model {name!r}; {others}")
