"""Asks PostgreSQL for its views, triggers, foreign keys, policies and functions."""

from __future__ import annotations

import json
from typing import Final

from stormcellar.harness.statements.datastores.catalog import Code, Facts, Reference
from stormcellar.harness.statements.datastores.postgres.client import PostgresClient
from stormcellar.harness.statements.datastores.postgres.schema import FIRST_OID, OWN

_FACTS: Final = f"""{OWN},
code (kind, owner, source) AS (
    SELECT 'function', proname,
        CASE WHEN lanname IN ('sql', 'plpgsql') THEN concat(prosrc, ' ', pg_get_function_sqlbody(p.oid)) END
    FROM pg_proc p JOIN pg_language l ON l.oid = prolang
    WHERE p.oid >= {FIRST_OID} AND pronamespace IN (SELECT oid FROM spaces)
        AND (lanname NOT IN ('c', 'internal') OR prorettype = 'trigger'::regtype)
UNION ALL
    SELECT 'view', relname, pg_get_viewdef(oid) FROM own WHERE relkind = 'v'
UNION ALL
    SELECT 'view', relname, NULL FROM own WHERE relkind = 'f'
UNION ALL
    SELECT 'policy', tablename, concat(qual, ' ', with_check) FROM pg_policies
UNION ALL
    SELECT 'trigger', relname, tgfoid::regproc || '()'
    FROM pg_trigger JOIN own c ON c.oid = tgrelid WHERE NOT tgisinternal
UNION ALL
    SELECT 'trigger', tablename, replace(definition, 'CREATE RULE', '') FROM pg_rules
UNION ALL
    SELECT 'trigger', relname, refobjid::regproc || '()'
    FROM (SELECT oid, adrelid FROM pg_attrdef UNION ALL SELECT oid, conrelid FROM pg_constraint) e
    JOIN own c ON c.oid = adrelid JOIN pg_depend ON objid = e.oid AND refclassid = 'pg_proc'::regclass)
SELECT json_build_array(
    ARRAY(SELECT relname FROM own WHERE relkind IN ('r', 'p', 'v', 'm', 'f')),
    ARRAY(SELECT json_build_array(kind, owner, source) FROM code),
    ARRAY(SELECT json_build_array(parent.relname,
            ARRAY(SELECT attname FROM attributes WHERE attrelid = confrelid AND attnum = ANY(confkey)),
            child.relname, confdeltype NOT IN ('a', 'r') OR confupdtype NOT IN ('a', 'r'),
            concat((SELECT attname FROM attributes WHERE attrelid = conrelid AND ARRAY[attnum] = conkey)))
        FROM pg_constraint JOIN own parent ON parent.oid = confrelid JOIN own child ON child.oid = conrelid),
    ARRAY(SELECT json_build_array(part.relname, whole.relname)
        FROM pg_inherits JOIN own part ON part.oid = inhrelid JOIN own whole ON whole.oid = inhparent
        WHERE part.relkind IN ('r', 'p', 'f')),
    ARRAY(SELECT json_build_array(c.relname, s.relname)
        FROM pg_attrdef d JOIN own c ON c.oid = adrelid
        JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = d.oid
        JOIN pg_class s ON refclassid = 'pg_class'::regclass AND s.oid = refobjid AND s.relkind = 'S'),
    ARRAY(SELECT json_build_array(relname, ARRAY(SELECT attname FROM attributes WHERE attrelid = indrelid
            AND (attnum = ANY(indkey) OR attname = ANY(regexp_split_to_array(
                pg_get_expr(indexprs, indrelid), '[^[:alnum:]_]'))) ORDER BY attnum))
        FROM pg_index JOIN own c ON c.oid = indrelid WHERE indisunique))"""
"""The functions that defaults and checks call count as triggers."""


def read_facts(client: PostgresClient) -> Facts:
    [[facts]] = client.texts(_FACTS)
    tables, code, references, parts, sequences, unique = json.loads(facts)
    return Facts(
        tables,
        [Code(*fields) for fields in code],
        [Reference(parent, frozenset(columns), *rest) for parent, columns, *rest in references],
        [(part, whole) for part, whole in parts],
        [(table, sequence) for table, sequence in sequences],
        [(table, columns) for table, columns in unique],
    )
