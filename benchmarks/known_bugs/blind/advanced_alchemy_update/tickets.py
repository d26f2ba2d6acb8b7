"""A ticket tracker on Advanced Alchemy's service layer, which asks for a row lock in each update."""

import os

from advanced_alchemy.base import BigIntBase
from advanced_alchemy.exceptions import NotFoundError
from advanced_alchemy.repository import SQLAlchemySyncRepository
from advanced_alchemy.service import SQLAlchemySyncRepositoryService
from flask import Flask, request
from sqlalchemy import create_engine
from sqlalchemy.orm import Mapped, sessionmaker

app = Flask(__name__)
engine = create_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)
Session = sessionmaker(engine)


class Ticket(BigIntBase):
    title: Mapped[str]
    owner: Mapped[str]
    state: Mapped[str]


class TicketRepository(SQLAlchemySyncRepository[Ticket]):
    model_type = Ticket


class Tickets(SQLAlchemySyncRepositoryService[Ticket]):
    repository_type = TicketRepository


@app.errorhandler(NotFoundError)
def not_found(error):
    return {"error": "There is no such ticket."}, 404


@app.post("/tickets")
def create():
    with Session.begin() as session:
        return Tickets(session).create(request.json).to_dict(), 201


@app.get("/tickets/<int:id>")
def read(id):
    with Session.begin() as session:
        return Tickets(session).get(id).to_dict()


@app.route("/tickets/<int:id>", methods=["PUT", "PATCH"])
def update(id):
    with Session.begin() as session:
        return Tickets(session).update(request.json, item_id=id, with_for_update=True).to_dict()


@app.delete("/tickets/<int:id>")
def delete(id):
    with Session.begin() as session:
        Tickets(session).delete(id)
    return "", 204


if __name__ == "__main__":
    Ticket.metadata.create_all(engine)
