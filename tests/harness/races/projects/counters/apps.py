"""Counters in Flask and in FastAPI, with SQLAlchemy on SQLite. With BUG=1, each route loses updates."""

import os
from typing import Annotated

from fastapi import Depends, FastAPI
from flask import Flask
from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, scoped_session, sessionmaker


class Base(DeclarativeBase):
    pass


class Counter(Base):
    __tablename__ = "counters"
    id: Mapped[int] = mapped_column(primary_key=True)
    value: Mapped[int] = mapped_column(default=0)


engine = create_engine("sqlite:///developer.sqlite3", echo=False)
scoped = scoped_session(sessionmaker(engine))
flask, fastapi = Flask(__name__), FastAPI()
flask.teardown_appcontext(lambda _: scoped.remove())


def get_session():
    with Session(engine) as session, session.begin():
        yield session


def add_one(session, id):
    session.get(Counter, id, with_for_update=not os.environ.get("BUG") or None).value += 1
    session.flush()


@flask.post("/flask/<id>")
@flask.post("/wsgi/<id>")
@flask.post("/untested/<id>")
def in_flask(id):
    add_one(scoped, id)
    scoped.commit()
    return {"by": "flask"}


@fastapi.post("/starlette/{id}")
@fastapi.post("/asgi/{id}")
@fastapi.put("/untested/{id}")
def in_fastapi(id: int, body: dict, session: Annotated[Session, Depends(get_session)]):
    add_one(session, id)
    return body
