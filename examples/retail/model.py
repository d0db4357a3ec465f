"""The documents of the application. Prices are in cents."""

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
    paid: bool = False


class Account(BaseModel):
    """In `accounts`, under the e-mail address in lower case."""

    shop: str
    password_hash: str
    groups: list[str] = []
