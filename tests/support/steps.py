"""Makes steps from text, as if a run had recorded them."""

from stormcellar.harness.statements.recording import Decoded
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.step import Step

SERVERS = {"sql": "db", "redis": "cache", "http": "provider"}


def step(text, result="ok", **fields):
    """`text` is SQL, unless it begins with `redis: ` or `http: `."""
    protocol, text = text.split(": ", 1) if text.startswith(("redis: ", "http: ")) else ("sql", text)
    name, *rest = text.split()
    shape = sql_text.shape(text) if protocol == "sql" else name + " ?" * bool(rest)
    content = Decoded(text, shape, result, is_empty=result in ("no rows", "nil"))
    made = Step("app", SERVERS[protocol], 1, protocol, None, None, content, 0)
    for name, value in fields.items():
        setattr(content if name in Decoded.__dataclass_fields__ else made, name, value)
    return made
