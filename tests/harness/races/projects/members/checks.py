"""Is copied to a file whose name makes it a test's."""

import club
import httpx
import pytest
from sqlalchemy.orm import Session
from starlette.testclient import TestClient


def member_of_own_session():
    with Session(club.engine) as session:
        return session.get(club.Member, 1)


@pytest.mark.parametrize("path", ["/note", "/rename", "/card"])
def test_club(path):
    club.Base.metadata.drop_all(club.engine)
    club.Base.metadata.create_all(club.engine)
    with Session(club.engine) as session, session.begin():
        session.add(club.Member(id=1))
    club.printer = httpx.Client(transport=httpx.MockTransport(lambda request: httpx.Response(201)))
    club.app.dependency_overrides[club.get_member] = member_of_own_session
    assert TestClient(club.app).post(path, json={"name": "bob"}).is_success
