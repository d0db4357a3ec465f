"""The documents of the application, and the keyspaces that store them. Prices are in cents."""

from datetime import datetime

import polyarch
from pydantic import BaseModel

Database = polyarch.Client[polyarch.Blocking]


class Product(BaseModel):
    """In `stock`, under the product's id. All shops sell from one warehouse."""

    name: str
    price: int
    available: int = 0


class Item(BaseModel):
    """A line of an order. It keeps the name and the price that the product had at the sale."""

    id: str
    name: str
    price: int
    quantity: int
    packed: bool = False


class Order(BaseModel):
    """In `orders`, under SHOP/UUID. The prefix is what a login grants."""

    created: datetime
    note: str
    items: list[Item]
    total: int


class Account(BaseModel):
    """In `accounts`, under the e-mail address in lower case."""

    shop: str
    password_hash: str


def create_keyspaces(admin: Database) -> None:
    # With required members, a delete wins over a concurrent sale, and no read returns half a document.
    admin.create_keyspace("stock", "doc", required=["/name", "/price"])
    admin.add_rule("stock", "/available", "@sum")

    admin.create_keyspace("orders", "doc", required=["/created", "/items/*/id"])
    admin.add_rule("orders", "/items", "@list:id")
    admin.add_index("orders", ["/items/*/packed"])

    # Only a majority can decide that an address is still free.
    admin.create_keyspace("accounts", "doc", certified=True)
