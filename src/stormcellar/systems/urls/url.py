"""An application's URL, with any number of hosts. No message here quotes a part that could be a secret."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from stormcellar import known_secrets, passwords
from stormcellar.harness.core.plan.settings import PlanError

SECRET: Final = "STORMCELLAR_SECRET"
"""The environment variable with the password, for a URL that has none."""
PROTOCOLS: Final = {
    "postgresql": r"postgres(ql)?(\+\w+)?",
    "mysql": r"(mysql|mariadb)(\+\w+)?",
    "redis": r"(redis|valkey)s?(\+sentinel)?",
    "mongodb": r"mongodb(\+srv)?",
    "etcd": r"etcds?",
}
"""The schemes of each module. SQLAlchemy's URLs name a driver after the plus sign."""
_URL: Final = re.compile(
    r"(?P<scheme>[A-Za-z][\w+]*)://(?:(?P<user>[^:@/?#]*)(?::(?P<password>[^@/?#]*))?@)?"
    r"(?P<hosts>[^@/?#]*)(?:/(?P<path>[^@?#]*))?(?:\?(?P<query>[^@#]*))?"
)
_HOST: Final = re.compile(r"(?:\[(?P<v6>[\w:.%]+)\]|(?P<name>[\w.-]+))(?::(?P<port>\d{1,5}))?")
_ENCODE: Final = "in a password or an option, write @ as %40, / as %2F, ? as %3F and # as %23"

_admitted: dict[str, Url] = {}


class Endpoint(NamedTuple):
    """`port` is 0 if the URL has none."""

    host: str
    port: int = 0

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}" if self.port else host


@dataclass(frozen=True)
class Url:
    """All parts are decoded. `str` returns the URL without its secrets, and `text` has them."""

    scheme: str
    user: str
    password: str = field(repr=False)
    endpoints: tuple[Endpoint, ...]
    path: str
    options: tuple[tuple[str, str], ...] = field(repr=False)

    @property
    def protocol(self) -> str:
        return next(name for name, schemes in PROTOCOLS.items() if re.fullmatch(schemes, self.scheme))

    @property
    def system(self) -> str:
        """Its description, as for `--system`."""
        return f"{__package__}.{self.protocol}:{self.protocol.capitalize()}"

    @property
    def text(self) -> str:
        login = quote(self.user, safe="")
        if self.password:
            login += ":" + quote(self.password, safe="")
        hosts = ",".join(map(str, self.endpoints))
        query = "&".join([f"{quote(name)}={quote(value, safe='/:,')}" for name, value in self.options])
        text = f"{self.scheme}://{login}@{hosts}" if login else f"{self.scheme}://{hosts}"
        if self.path or query:
            text += "/" + quote(self.path)
        return f"{text}?{query}" if query else text

    def __str__(self) -> str:
        return replace(self, password="").without_options(self._secret_options()).text

    @property
    def secrets(self) -> list[str]:
        values = [value for name, value in self.options if name in self._secret_options()]
        return [secret for secret in (self.password, *values) if secret]

    def _secret_options(self) -> list[str]:
        """MongoDB's `authMechanismProperties` can hold a token."""
        return [
            name
            for name, value in self.options
            if passwords.is_secret_option(name, value) or name.lower() == "authmechanismproperties"
        ]

    def without_options(self, names: Collection[str]) -> Url:
        """Ignores the case of their names."""
        unwanted = [name.lower() for name in names]
        return replace(
            self, options=tuple([each for each in self.options if each[0].lower() not in unwanted])
        )

    def known_options(self, allowed: Collection[str]) -> dict[str, str]:
        """For a driver without a parser of its own. Raises `PlanError` for any other option."""
        options = {}
        for name, value in self.options:
            if name not in allowed:
                raise PlanError(f"--url has the option {name!r}; allowed: {', '.join(allowed)}")
            if name in options:
                raise PlanError(f"--url has the option {name} twice; leave out one")
            options[name] = value
        return options


def parse_url(text: str) -> Url:
    """Raises `PlanError`."""
    scheme, has_scheme, _ = text.strip().partition("://")
    if not (has_scheme and any(re.fullmatch(schemes, scheme.lower()) for schemes in PROTOCOLS.values())):
        raise PlanError(
            "--url must begin with postgresql://, mysql://, mariadb://, redis://, rediss://, valkey://, "
            "redis+sentinel://, mongodb://, etcd:// or etcds://; for any other system, pass its client with "
            "--system MODULE:CLASS"
        )
    parts = _URL.fullmatch(text.strip())
    if parts is None:
        raise PlanError(f"--url is not of the form {scheme}://USER:PASSWORD@HOST:PORT/NAME; {_ENCODE}")
    options = [option.partition("=") for option in (parts["query"] or "").split("&") if option]
    if not all(has_value for _, has_value, _ in options):
        raise PlanError("--url has an option without a value; write each one as NAME=VALUE, and & as %26")
    url = Url(
        scheme.lower(),
        _decoded(parts["user"] or ""),
        _decoded(parts["password"] or ""),
        tuple(map(_endpoint, parts["hosts"].split(","))),
        _decoded(parts["path"] or ""),
        tuple([(_decoded(name), _decoded(value)) for name, _, value in options]),
    )
    if password := dict(url.options).get("password"):
        if url.password:
            raise PlanError("--url has a password before its hosts, and another as an option; leave out one")
        return replace(url, password=password).without_options(["password"])
    return url


def _decoded(text: str) -> str:
    try:
        return unquote(text, errors="strict")
    except UnicodeDecodeError:
        raise PlanError("--url has a % that does not begin a character of UTF-8; write % as %25") from None


def _endpoint(text: str) -> Endpoint:
    parts = _HOST.fullmatch(text)
    if parts is None or int(parts["port"] or 0) >= 2**16:
        raise PlanError(
            "--url must name each host as HOST or HOST:PORT before its path, with commas between them; "
            "a socket file cannot lead to a cluster"
        )
    return Endpoint(parts["v6"] or parts["name"], int(parts["port"] or 0))


@contextmanager
def admitting(url: Url) -> Iterator[None]:
    """Lets descriptions use this URL. They find it by its text without secrets, which is all that a plan has.

    So a stored plan can neither show a password, nor make another command write to the user's database."""
    known_secrets.remember(url.secrets)
    _admitted[str(url)] = url
    try:
        yield
    finally:
        del _admitted[str(url)]


def admitted(text: str) -> Url:
    """Raises `PlanError`."""
    if text not in _admitted:
        raise PlanError(
            "this system is a cluster of your own, which only `harness drill --url` may test; "
            "the report of a drill has the command that repeats it"
        )
    return _admitted[text]
