"""`Postgres` and `Redis` in a `Service`, without starting them."""

from pathlib import Path

import pytest

from stormcellar import Fake, InvalidInput, Node, Postgres, Redis, Scenario, Service, operation, run

NODES = [
    Node(name, f"10.0.0.{number}", 8000, f"/{name}") for number, name in enumerate(("app", "worker", "db"), 1)
]


@pytest.fixture
def postgres(tmp_path):
    for program in ("initdb", "postgres"):
        (tmp_path / program).touch()
    return lambda **options: Postgres(programs=tmp_path, **options)


def test_other_nodes_get_the_url(postgres):
    db = postgres(driver="asyncpg", password="a/b", synchronous_commit=False)
    service = Service(
        {"app": ["app", "{port}"], "worker": ["work"], "db": db},
        env={"URL": "{db_url}"},
        prepare=[["migrate"], ["fill", "{db_name}"]],
    )
    assert service.environment(NODES[0], NODES) == {
        "URL": "postgresql+asyncpg://postgres:a%2Fb@10.0.0.3:8000/postgres"
    }
    assert "--synchronous_commit=off" in service.commands(NODES[2], NODES)["service"]
    assert service.clients == ("app",)
    assert service.prepare(NODES[0], NODES) == [["migrate"], ["fill", "postgres"]]
    assert ["migrate"] not in service.prepare(NODES[2], NODES)


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (lambda: Postgres(programs="/nowhere"), "apt install postgresql"),
        (lambda: Redis(program="no-redis"), "apt install redis-server"),
        (lambda: Postgres(port=5432), "the harness chooses port"),
        (lambda: Postgres(database='a"; DROP'), "allowed: up to 63 letters"),
        (lambda: Redis(save=[1, 2]), "allowed: text, a number"),
        (lambda: Service({"db": Redis}), "needs its parentheses"),
        (lambda: Service({"pay": Fake()}), "move it to fakes"),
        (lambda: Service(["app"], fakes={"pay": print}), "allowed: Fake"),
        (lambda: Service(["app"], fakes={"data": Fake()}), "but none of"),
        (lambda: Service(["app"], fakes={"n1": Fake()}), "already the name of a node"),
        (lambda: Fake(hosts=["https://pay.example"]), "without a scheme"),
        (lambda: Fake(lambda: None), "a function of one request"),
        (lambda: Service(["app"], files={"../app.ini": ""}), "a relative path below"),
        (lambda: Service(["app"], files={"app.ini": Path("/nowhere")}), "cannot be read"),
        (lambda: Service(["app"], files={"app.ini": "{message}"}), "double the braces"),
    ],
)
def test_mistakes_name_the_remedy(make, reason):
    with pytest.raises(ValueError, match=reason):
        make()


@pytest.mark.parametrize(
    "told",
    [
        {"env": {"PORT": "{port}"}},
        {"files": {"app.ini": "bind = {address}"}},
        {"prepare": ["configure", "{port}"]},
    ],
)
def test_port_outside_the_command_line(postgres, told):
    assert Service({"app": ["app"], "db": postgres()}, **told).clients == ("app",)


def test_http_to_a_database_is_refused(postgres):
    class Visits(Scenario):
        @operation
        def visit(self, node):
            return node.url

    service = Service({"app": ["app"], "worker": ["work"], "db": postgres()}, env={"PORT": "{port}"})
    with pytest.raises(InvalidInput, match=r"HTTP to the database db.*clients=\['app'\]"):
        run(service, Visits)
    service.check_clients([lambda node, key: node.port])


def test_placeholders_are_filled_into_files(postgres, tmp_path):
    (tmp_path / "app.json").write_text('{"db": "{db_host}", "format": "{{message}}"}\n')
    files = {"etc/app.json": Path("app.json"), "port": "{port}"}
    service = Service({"app": ["app"], "db": postgres()}, files=files, cwd=tmp_path)
    assert service.files(NODES[0], NODES) == {
        "data/etc/app.json": '{"db": "10.0.0.3", "format": "{message}"}\n',
        "data/port": "8000",
    }


def test_locale_can_be_chosen(postgres):
    assert "--locale=C" in postgres(locale="C").prepare(NODES[2])[-2]
    with pytest.raises(ValueError, match="locale -a"):
        postgres(locale="xx_XX")


def test_clients_get_the_settings(postgres):
    env = {"ENGINE": "postgres", "HOST": "{db_host}", "MEDIA": "{data}/media", "HTTPS_PROXY": "{db}"}
    service = Service({"db": postgres(), "app": ["app", "{port}"]}, env=env)
    assert service.client_environment(NODES[2], NODES) == {"ENGINE": "postgres", "HOST": "10.0.0.3"}


@pytest.mark.needs("linux")
@pytest.mark.parametrize("version", [13, 14])
def test_old_postgres_is_told_versions(tmp_path, version):
    for program in ("initdb", "postgres"):
        (tmp_path / program).write_text(f"{program} (PostgreSQL) {version}.2")
    with pytest.raises(ValueError, match=f"PostgreSQL {version}, which is too old.* 15 or later"):
        Postgres(programs=tmp_path).prepare(Node("db", "", 0, is_simulated=True))
