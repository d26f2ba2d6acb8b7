"""Reads keys and numbers from the words of a command, as strictly as Redis does."""

from __future__ import annotations

import re
from fractions import Fraction
from typing import Final

from stormcellar.store.core.messages import KEY_BYTES_MAX
from stormcellar.store.resp.errors import CommandError, Refused, unsupported

INTEGERS: Final = range(-(1 << 63), 1 << 63)
_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_FLOAT: Final = re.compile(
    rb"[+-]?(?:[0-9]{1,2000}(?:\.[0-9]{0,2000})?|\.[0-9]{1,2000})(?:[eE][+-]?[0-9]{1,3})?"
)
_INFINITY: Final = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)
_MANTISSA_BITS: Final = 64
_DECIMALS: Final = 17


def key_of(word: bytes) -> str:
    if not 0 < len(word) <= KEY_BYTES_MAX:
        raise Refused(f"UNSUPPORTED a key has 1 to {KEY_BYTES_MAX} bytes, not {len(word)}")
    try:
        return word.decode()
    except UnicodeDecodeError:
        raise unsupported("keys that are not UTF-8", "encode them, for example in hex") from None


def is_integer(word: bytes) -> bool:
    return _INTEGER.fullmatch(word) is not None and int(word) in INTEGERS


def integer_of(word: bytes) -> int:
    if not is_integer(word):
        raise CommandError("ERR value is not an integer or out of range")
    return int(word)


def float_sum(*words: bytes) -> bytes:
    """Adds as Redis does on x86, in C's `long double`. With Python's floats, 0.1 + 0.2 would not be 0.3."""
    if not all(_FLOAT.fullmatch(word) or _INFINITY.fullmatch(word) for word in words):
        raise CommandError("ERR value is not a valid float")
    if any(map(_INFINITY.fullmatch, words)):
        raise CommandError("ERR increment would produce NaN or Infinity")
    total = _long_double(sum([_long_double(Fraction(word.decode())) for word in words], Fraction()))
    scaled = round(total * 10**_DECIMALS)
    whole, part = divmod(abs(scaled), 10**_DECIMALS)
    sign = "-" if scaled < 0 else ""
    return f"{sign}{whole}.{part:0{_DECIMALS}}".rstrip("0").removesuffix(".").encode()


def _long_double(number: Fraction) -> Fraction:
    exponent = number.numerator.bit_length() - number.denominator.bit_length()
    if abs(number) >= Fraction(2) ** exponent:
        exponent += 1
    unit = Fraction(2) ** (exponent - _MANTISSA_BITS)
    return round(number / unit) * unit
