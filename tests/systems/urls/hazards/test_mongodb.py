"""The responses are made up, because only MongoDB's commercial edition has the engine `inMemory`."""

from types import SimpleNamespace

import pytest
from pymongo.errors import OperationFailure

from stormcellar.systems.urls.hazards import mongodb
from stormcellar.systems.urls.hazards.hazard import Disruption


@pytest.mark.parametrize(
    ("engine", "built_with", "is_safe"),
    [
        ({"name": "wiredTiger", "persistent": True}, ["inMemory", "wiredTiger"], True),
        ({"name": "inMemory", "persistent": False}, ["inMemory", "wiredTiger"], False),
        (None, ["devnull", "wiredTiger"], True),
        (None, ["inMemory", "wiredTiger"], False),
    ],
)
def test_engine_must_have_files(engine, built_with, is_safe):
    def command(name):
        if name == "serverStatus" and engine is None:
            raise OperationFailure("not authorized", mongodb.UNAUTHORIZED)
        return {"storageEngine": engine} if name == "serverStatus" else {"storageEngines": built_with}

    causes = [hazard.causes for hazard in mongodb.find(SimpleNamespace(command=command))]
    assert causes == ([] if is_safe else [{Disruption.RESTART}])
