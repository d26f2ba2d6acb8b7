"""All kinds of data store."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from stormcellar.harness.statements.datastores.base import DataStore
from stormcellar.harness.statements.datastores.files.store import FILE_STORE
from stormcellar.harness.statements.datastores.mysql.store import MYSQL
from stormcellar.harness.statements.datastores.postgres.store import POSTGRES
from stormcellar.harness.statements.datastores.redis.store import REDIS
from stormcellar.harness.statements.datastores.sqlite.store import SQLITE

BY_PROTOCOL: Final[Mapping[str, DataStore]] = {
    store.protocol: store for store in (POSTGRES, MYSQL, SQLITE, REDIS, FILE_STORE)
}
