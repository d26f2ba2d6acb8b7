import bank
import pytest
from sqlalchemy import create_engine, orm


@pytest.fixture
def session():
    engine = create_engine("sqlite://")
    bank.Base.metadata.create_all(engine)
    with orm.Session(engine, expire_on_commit=False) as session:
        yield session


def test_reward(session):
    session.add(account := bank.Account())
    session.commit()
    account.reward()
    session.commit()


def test_withdraw(session):
    session.add(account := bank.Account(id=4))
    session.flush()
    account.cents = 500
    for _ in range(2):
        bank.withdraw(session, account, 100)
    session.commit()


def test_deposit(session):
    session.add(bank.Account(id=7))
    session.commit()
    bank.deposit(session, 7, 100)
