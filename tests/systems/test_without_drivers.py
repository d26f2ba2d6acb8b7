"""A plain installation has no driver, so each description must say how to install its own."""

import subprocess
import sys

import pytest

from stormcellar.harness.definitions.database import lookup

WITHOUT_DRIVERS = """
import sys
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.definitions.database import lookup, requirements

DRIVERS = {"boto3", "botocore", "kazoo", "nats", "pika", "psycopg", "pymongo", "bson", "pymysql"}
DRIVERS |= {"pysyncobj", "redis"}

class Hiding:
    def find_spec(name, path=None, target=None):
        if name in DRIVERS:
            raise ModuleNotFoundError(name=name)

sys.meta_path.insert(0, Hiding)
requirements._is_installed = lambda package: False
kind, absent = lookup.find(sys.argv[1])
try:
    requirements.check_libraries(sys.argv[1], kind, absent)
except PlanError as error:
    assert f"needs the Python packages {kind.libraries[0]}" in str(error), error
else:
    assert not kind.libraries
"""
BASES = ["redis:RedisCompatible", "postgresql:PostgresqlCompatible", "mysql:MySQLCompatible"]


@pytest.mark.real
@pytest.mark.parametrize(
    "name", [*lookup.names(), *[f"stormcellar.systems.compatible.{base}" for base in BASES]]
)
def test_description_names_its_driver(name):
    done = subprocess.run([sys.executable, "-c", WITHOUT_DRIVERS, name], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
