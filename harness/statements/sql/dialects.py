"""What differs between the SQL of PostgreSQL, MySQL and SQLite, apart from quotes and comments.

Each dialect lists the functions that use no table. Any other function may be the application's own and change
anything, so a name that is missing here costs some tries, but hides nothing.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from stormcellar.harness.statements.sql import text as sql_text

_KEYWORDS: Final = """
against all and any array as between by case conflict cube distinct else escape except exists filter for from
group grouping having ilike in index intersect interval is join key lateral like limit match materialized not
offset on only or over partition recursive regexp returning rollup row select set sets some then to union
using value values varying when where with xor zone
"""
"""The words that a parenthesis may follow, although they are no functions."""
_EVERYWHERE: Final = r"""
abs acos asin atan atan2 avg cast ceil ceiling char coalesce concat concat_ws cos cot count cume_dist
current_date current_time current_timestamp date decimal degrees dense_rank exp first_value floor format
jsonb?_\w+ lag last_value lead length ln log log10 lower lpad ltrim max md5 min mod nth_value ntile nullif
numeric octet_length percent_rank pi pow power radians rank repeat replace reverse round row_number rpad rtrim
sha(1|2|224|256|384|512) sign sin sqrt st_\w+ stddev(_pop|_samp)? substr substring sum tan time timestamp trim
upper var_pop var_samp varchar variance
"""
_OF_POSTGRES: Final = r"""
age array_\w+ ascii bit_(and|count|length|or|xor) bool_(and|or) btrim cardinality cbrt char(acter)?_length chr
(clock|statement|transaction)_timestamp (col|obj)_description convert_(from|to) corr covar_(pop|samp) crypt
current_(database|schemas?|setting) date_(bin|part|trunc) (date|int4|int8|num|ts|tstz)range decode digest div
encode every extract format_type gen_(random_bytes|random_uuid|salt) generate_(series|subscripts) greatest
hashtext\w* hmac host hstore initcap isempty isfinite justify_(days|hours|interval) least left levenshtein
localtime(stamp)? (lower|upper)_(inc|inf) make_(date|interval|time|timestamp|timestamptz) mode
(next|curr|last)val now num_(non)?nulls overlaps overlay percentile_(cont|disc) pg_\w+
(phraseto|plainto|websearch_to)_tsquery position quote_(ident|literal|nullable) random regexp_\w+ regr_\w+
right row_to_json set_config setweight (strict_word_|word_)?similarity split_part starts_with string_agg
string_to_array strpos timezone to_(ascii|char|date|hex|jsonb?|number|regclass|regtype|timestamp)
to_ts(query|vector) translate trunc ts_(headline|rank|rank_cd) txid_\w+ unaccent unnest uuid_generate_v\w+
uuidv[47] version width_bucket
"""
_OF_MYSQL: Final = """
(add|sub)(date|time) any_value ascii bin_to_uuid binary bit_(and|count|length|or|xor) char(acter)?_length
connection_id conv convert convert_tz crc32 cur(date|time) database date_(add|format|sub) datediff day
dayof(month|week|year) div elt extract field find_in_set found_rows from_(base64|days|unixtime)
(get|release)_lock greatest group_concat hex hour if ifnull instr isnull last_day last_insert_id lcase least
left locate log2 make(date|time) microsecond mid minute month now ord position quarter rand
regexp_(instr|like|replace|substr) right rlike row_count schema sec_to_time second sleep std str_to_date
strcmp substring_index sysdate time_(format|to_sec) timediff timestamp(add|diff) to_(base64|days) truncate
ucase unhex unix_timestamp utc_(date|time|timestamp) uuid uuid_to_bin version week weekday year yearweek
"""
_OF_SQLITE: Final = r"""
bitxor bm25 changes datetime django_\w+ glob group_concat hex highlight ifnull iif instr json julianday
last_insert_rowid log2 printf quote rand random randomblob snippet sqlite_\w+ strftime string_agg total
total_changes trunc typeof unhex unicode unixepoch zeroblob
"""
"""These include the functions that Django adds to each connection."""
_OF_TRANSACTIONS: Final = (
    r"$|BEGIN(?! NOT ATOMIC)\b|START TRANSACTION\b|(COMMIT|END|ROLLBACK)\b(?! PREPARED)"
    r"|(SAVEPOINT|RELEASE)\b"
)


@dataclass(frozen=True, eq=False)
class Dialect:
    """The patterns apply to a statement's template (`sql_text.separated`)."""

    parser: str
    """Its name in sqlglot."""
    functions: re.Pattern[str]
    """Matches the whole name of a function that uses no table, and the keywords that look like one."""
    without_data: re.Pattern[str]
    """Matches the beginning of a statement that uses no table."""
    table_name: Callable[[str, bool], str]
    """Returns the table that a name means, given whether it was quoted."""
    noise: re.Pattern[str] = re.compile("(?!)")
    """Finds the words that the parser rejects, and that make no difference to the accesses."""
    quote: str = '"'
    """The parser expects this around a name."""

    def uses_data(self, sql: str) -> bool:
        """Whether a statement may use a table. This takes no parser."""
        return not all(map(self.without_data.match, sql_text.statements(sql_text.separated(sql)[0])))


def _any_of(*words: str) -> re.Pattern[str]:
    return re.compile("|".join(" ".join([_KEYWORDS, _EVERYWHERE, *words]).split()), re.IGNORECASE)


POSTGRES: Final = Dialect(
    "postgres",
    _any_of(_OF_POSTGRES),
    re.compile(
        _OF_TRANSACTIONS + r"|(ABORT|SET|RESET|SHOW|LISTEN|UNLISTEN|NOTIFY|FETCH|MOVE|CLOSE|DEALLOCATE"
        r"|DISCARD|PREPARE)\b",
        re.IGNORECASE,
    ),
    lambda name, is_quoted: name if is_quoted else name.lower(),
    noise=re.compile(r"^DECLARE .*? FOR |\bOVERRIDING (?:SYSTEM|USER) VALUE ", re.IGNORECASE),
)
MYSQL: Final = Dialect(
    "mysql",
    _any_of(_OF_MYSQL),
    re.compile(_OF_TRANSACTIONS + r"|(USE|DEALLOCATE|PREPARE|SHOW)\b|SET (?!STATEMENT |.*\()", re.IGNORECASE),
    lambda name, is_quoted: name,
    noise=re.compile(
        r"\b(?:SQL_CALC_FOUND_ROWS|SQL_NO_CACHE|LOW_PRIORITY|HIGH_PRIORITY) "
        r"|\bIGNORE (?!INDEX|KEY|NULLS)",
        re.IGNORECASE,
    ),
    quote="`",
)
SQLITE: Final = Dialect(
    "sqlite",
    _any_of(_OF_SQLITE),
    re.compile(_OF_TRANSACTIONS + r"|PRAGMA\b", re.IGNORECASE),
    lambda name, is_quoted: name.lower(),
    noise=re.compile(r"(?<=^UPDATE )OR (?:IGNORE|ABORT|FAIL|ROLLBACK) ", re.IGNORECASE),
)
