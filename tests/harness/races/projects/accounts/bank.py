"""Services of SQLAlchemy, whose callers own the session."""

from sqlalchemy import orm, select


class Base(orm.DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    cents: orm.Mapped[int] = orm.mapped_column(default=900)
    points: orm.Mapped[int] = orm.mapped_column(default=0)

    def reward(self):
        self.points += 1


def withdraw(session, account, cents):
    session.refresh(account, with_for_update=True)
    account.cents -= cents


def deposit(session, number, cents):
    with session.begin():
        account = session.scalars(select(Account).filter_by(id=number).with_for_update()).one()
        account.cents += cents
