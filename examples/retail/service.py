"""The service of one shop: logins, sales and accounts. It uses only the node of that shop."""

import secrets
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Annotated
from uuid import UUID

import jwt
import polyarch
from flask import Flask, abort, request, session
from flask.typing import ResponseReturnValue
from pydantic import AfterValidator, BaseModel, EmailStr, Field, ValidationError
from werkzeug.exceptions import HTTPException
from werkzeug.security import check_password_hash, generate_password_hash

from model import Account, Database, Item, Order, Product

ISSUER = "https://login.example.com"
AUDIENCE = "shop"
QUORUM_TIMEOUT_SECONDS = 5
ALREADY_SOLD = "This order is already sold. Clear the form to start the next one."


class Credentials(BaseModel):
    email: Annotated[EmailStr, AfterValidator(str.lower)]
    password: str = Field(min_length=8, max_length=200)


class Sale(BaseModel):
    id: UUID
    note: str = Field(max_length=200)
    quantities: dict[Annotated[str, Field(max_length=100)], Annotated[int, Field(gt=0)]] = Field(min_length=1)


@dataclass
class Issuer:
    secret: str
    token_lifetime: timedelta

    def issue_token(self, email: str, shop: str, groups: list[str]) -> str:
        """An employee's token for the node, which derives the grants from `shop`. Guards check `groups`."""
        expiry = datetime.now(UTC) + self.token_lifetime
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": email, "shop": shop, "groups": groups, "exp": expiry}
        return jwt.encode(claims, self.secret, "HS256")


@dataclass
class Shop:
    name: str
    url: str
    db: Database

    def log_in(self, credentials: Credentials) -> Account:
        # A stale read needs no majority, so logins work while the shop is cut off.
        accounts = self.db.with_options(stale=True).documents("accounts", Account)
        account = accounts.get(credentials.email).value
        if not account or not check_password_hash(account.password_hash, credentials.password):
            abort(401, "The e-mail address or the password is wrong.")
        if account.shop != self.name:
            abort(403, "This account belongs to another shop.")
        return account

    def sell(self, sale: Sale, db: Database) -> None:
        """`db` has the login of the employee, so that the history names the employee instead of this service."""
        stock = db.documents("stock", Product)
        orders = db.documents("orders", Order)
        key = f"{self.name}/{sale.id}"
        # The page chose the id, so a form that is submitted again finds its order.
        if orders.get(key).exists:
            abort(409, ALREADY_SOLD)
        items = [self.item_of(product_id, quantity) for product_id, quantity in sale.quantities.items()]
        total = sum(item.price * item.quantity for item in items)
        try:
            # The condition stops a concurrent duplicate. It can be local: only this node creates this shop's orders.
            with db.batch(local=True) as batch:
                batch.require_absent(orders, key)
                batch.put(orders, key, Order(created=datetime.now(UTC), note=sale.note, items=items, total=total))
                for item in items:
                    batch.add_to_field(stock, item.id, "/available", -item.quantity)
        except polyarch.ConditionFailed:
            abort(409, ALREADY_SOLD)

    def item_of(self, product_id: str, quantity: int) -> Item:
        product = self.db.documents("stock", Product).get(product_id).value
        if not product:
            abort(404, "A product of this order is no longer sold.")
        # This check sees only the sales that have reached this node, so shops can oversell.
        if quantity > product.available:
            abort(422, f"Not enough {product.name}: {max(product.available, 0)} left.")
        return Item(id=product_id, name=product.name, price=product.price, quantity=quantity)

    def register(self, credentials: Credentials) -> None:
        db = self.db.with_options(timeout=QUORUM_TIMEOUT_SECONDS)
        accounts = db.documents("accounts", Account)
        account = Account(shop=self.name, password_hash=generate_password_hash(credentials.password))

        def claim(tx: polyarch.Transaction[polyarch.Blocking]) -> None:
            if tx.get(accounts, credentials.email).exists:
                abort(409, f"{credentials.email} is already registered.")
            tx.put(accounts, credentials.email, account)

        try:
            db.transaction(claim)
        except polyarch.Unavailable:
            abort(503, "Not registered: only a majority of the shops can check that the address is free.")


def create_app(shop: Shop, issuer: Issuer) -> Flask:
    app = Flask(__name__, static_folder=None)
    app.config.update(
        SECRET_KEY=secrets.token_bytes(),
        SESSION_COOKIE_NAME=f"retail-{shop.name}",
        SESSION_COOKIE_SAMESITE="Strict",
        MAX_CONTENT_LENGTH=16_384,
        TRUSTED_HOSTS=["127.0.0.1", "localhost"],
    )

    @app.before_request
    def require_login() -> None:
        if request.endpoint != "log_in" and "email" not in session:
            abort(401, "Log in first.")

    @app.get("/login")
    def show_login() -> ResponseReturnValue:
        return {"email": session["email"]}

    @app.post("/login")
    def log_in() -> ResponseReturnValue:
        credentials = Credentials.model_validate(request.json)
        session["groups"] = shop.log_in(credentials).groups
        session["email"] = credentials.email
        return show_login()

    @app.delete("/login")
    def log_out() -> ResponseReturnValue:
        session.clear()
        return {}

    @app.post("/token")
    def issue_token() -> ResponseReturnValue:
        return {"token": issuer.issue_token(session["email"], shop.name, session["groups"])}

    @app.post("/sales")
    def sell() -> ResponseReturnValue:
        sale = Sale.model_validate(request.json)
        token = partial(issuer.issue_token, session["email"], shop.name, ["sales"])
        with polyarch.connect(shop.url, token=token) as db:
            shop.sell(sale, db)
        return {}

    @app.post("/accounts")
    def register() -> ResponseReturnValue:
        shop.register(Credentials.model_validate(request.json))
        return {}

    app.register_error_handler(HTTPException, lambda error: ({"error": error.description}, error.code))
    app.register_error_handler(ValidationError, lambda error: ({"error": describe(error)}, 400))
    app.register_error_handler(polyarch.Error, lambda error: ({"error": str(error)}, 502))
    return app


def describe(error: ValidationError) -> str:
    first = error.errors()[0]
    field = ".".join(str(part) for part in first["loc"]) or "request"
    return f"Invalid {field}: {first['msg']}"
