"""Each write says in a comment what the ledger must make of it."""

from sqlalchemy import ForeignKey, exc, func, select, update
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, relationship


class Base(DeclarativeBase):
    pass


class Drawer(Base):
    __tablename__ = "drawers"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(unique=True)
    state: Mapped[str] = mapped_column(default="open")
    cents: Mapped[int] = mapped_column(default=0)
    next_id: Mapped[int | None] = mapped_column(ForeignKey("drawers.id"))
    next: Mapped["Drawer"] = relationship(remote_side=id)


def add(session):
    session.get(Drawer, 1).cents += 1  # READ_MODIFY_WRITE
    session.commit()


def add_locked(session):
    session.get(Drawer, 1, with_for_update=True).cents += 1  # ROW_LOCK
    session.commit()


def add_after_commit(session):
    drawer = session.get(Drawer, 1, with_for_update=True)
    cents = drawer.cents
    session.commit()
    session.execute(update(Drawer).where(Drawer.id == 1).values(cents=cents + 1))  # READ_MODIFY_WRITE


def increment(session):
    session.get(Drawer, 1).cents = Drawer.cents + 1  # COMPUTED


def close(session):
    drawer = session.scalars(select(Drawer)).one()
    if drawer.state == "open":
        drawer.state = "closed"  # CHECK_THEN_UPDATE


def close_anyway(session):
    session.get(Drawer, 1).state = "closed"  # OWN_COLUMNS


def open_few(session):
    if session.scalar(select(func.count()).select_from(Drawer)) < 3:
        session.add(Drawer(name="right"))  # COUNT_THEN_INSERT


def open_once(session):
    if session.scalars(select(Drawer).filter_by(name="right")).one_or_none() is None:
        session.add(Drawer(name="right"))  # REFUSED_DUPLICATE


def open_carefully(session):
    if session.scalars(select(Drawer).filter_by(name="right")).first() is None:
        session.add(Drawer(name="right"))  # UNIQUE_INDEX
        try:
            session.commit()
        except exc.IntegrityError:
            session.rollback()


def redeem(session):
    drawer = session.get(Drawer, 1)
    session.add(Drawer(name=f"after {drawer.name}"))  # APPENDS
    session.delete(drawer)  # CONSUMING_DELETE


def link_once(session):
    drawer = session.get(Drawer, 1)
    if not drawer.next:
        drawer.next_id = 1  # CHECK_THEN_UPDATE
