"""The models of the applications that use SQLAlchemy."""

from sqlalchemy import String, insert
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Named(DeclarativeBase):
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(String(40), unique=True)


class Member(Named):
    __tablename__ = "members"


class Ban(Named):
    __tablename__ = "bans"


class Note(Named):
    __tablename__ = "notes"


class Payment(Named):
    __tablename__ = "payments"


class Order(Named):
    __tablename__ = "orders"


class OrderLine(Named):
    __tablename__ = "order_lines"


def reset_rows(connection):
    for table in Named.metadata.sorted_tables:
        connection.execute(table.delete())
    connection.execute(insert(Member).values(name="ann"))
    connection.execute(insert(Ban).values(name="mallory"))
