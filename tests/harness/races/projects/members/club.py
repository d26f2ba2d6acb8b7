"""FastAPI with SQLAlchemy. Only the responses of /note and /rename can be wrong without a race."""

from typing import Annotated

import httpx
from fastapi import Depends, FastAPI
from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column


class Base(DeclarativeBase):
    pass


class Member(Base):
    __tablename__ = "members"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(default="ann")


class Note(Base):
    __tablename__ = "notes"
    id: Mapped[int] = mapped_column(primary_key=True)
    day: Mapped[int] = mapped_column(default=1)


class Card(Base):
    __tablename__ = "cards"
    id: Mapped[int] = mapped_column(primary_key=True)


app, engine = FastAPI(), create_engine("sqlite:///club.sqlite3")
printer = httpx.Client()


def get_session():
    with Session(engine, expire_on_commit=False) as session:
        yield session


Db = Annotated[Session, Depends(get_session)]


def get_member(session: Db):
    return session.get(Member, 1)


@app.post("/note")
def note(session: Db):
    session.add(Note())
    session.commit()
    return {"id": session.scalars(select(Note).order_by(Note.day)).all()[-1].id}


@app.post("/rename")
def rename(body: dict, session: Db, member: Annotated[Member, Depends(get_member)]):
    session.get(Member, member.id).name = body["name"]
    session.commit()
    return {"link": f"/members/{member.name}"}


@app.post("/card")
def card(session: Db):
    if not session.scalars(select(Card)).all():
        printer.post("http://printer.test/cards", json={"member": 1}).raise_for_status()
        session.add(Card())
        session.commit()
