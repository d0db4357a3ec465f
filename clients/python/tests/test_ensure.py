"""Declarations from a model."""

from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from typing import Annotated, Literal

import pytest
from pydantic import AliasChoices, BaseModel, Field, NaiveDatetime, PlainSerializer, SecretStr, create_model

import polyarch


class Cents(BaseModel):
    kind: Literal["cents"] = "cents"
    amount: int


class Percent(BaseModel):
    kind: Literal["percent"] = "percent"
    amount: int


class Stage(Enum):
    NEW = "new"
    PAID = "paid"


class Address(BaseModel):
    street: str
    city: str


class Line(BaseModel):
    id: int
    note: str


class Order(BaseModel):
    stage: Stage = Stage.NEW
    discount: Cents | Percent = Field(discriminator="kind")
    ship: Address | None = None
    stores: dict[str, Address]
    lines: list[Line] = Field(json_schema_extra={"x-merge": "list:id"})
    tags: set[str] = set()
    total: Decimal = Field(json_schema_extra={"x-merge": "sum"})
    paid_at: datetime = Field(alias="paidAt")
    opens: NaiveDatetime = datetime.fromisoformat("2026-03-01T09:00")


def test_edits_at_three_sites_merge_into_a_valid_order(dev, admin):
    home = Address(street="Elm", city="Paris")
    first = Order(
        discount=Cents(amount=10),
        ship=home,
        stores={"a": home},
        lines=[Line(id=1, note="")],
        total=Decimal("10.00"),
        paidAt=datetime(2026, 3, 1, tzinfo=UTC),
    )
    admin.with_options(write_concern="all").ensure("modelled", Order).put("o", first)
    assert admin.types("modelled") == {"/lines/*/id": "integer", "/paidAt": "time", "/total": "number"}
    clients = [polyarch.connect(url) for url in dev.urls]
    # These logins have no role, and all three read before any of them writes.
    sites = [client.with_options(write_concern="all").ensure("modelled", Order) for client in clients]
    reads = [site.get("o") for site in sites]
    paris, rome, oslo = (read.value for read in reads)
    paris.discount, paris.ship, paris.stores, paris.lines = Percent(amount=10), None, {}, []
    rome.discount.amount = 90
    rome.ship.street = rome.stores["a"].street = rome.lines[0].note = "Oak"
    oslo.stage = Stage.PAID
    for order, tag in zip((paris, rome, oslo), "abc", strict=True):
        order.total += Decimal("2.50")
        order.tags.add(tag)
    with dev.cut_off(2):
        for client, read in zip(clients, reads, strict=True):
            client.documents("modelled", Order).save(read)
    for site in sites:
        site.put("synchronized", first)
    for site in sites:
        order = site.get("o").value
        assert order.discount in (Percent(amount=10), Cents(amount=90))
        assert (order.ship, order.stores, order.lines, order.stage) == (None, {}, [], Stage.PAID)
        assert (order.total, order.tags) == (Decimal("17.50"), set("abc"))


def test_a_schema_file_adds_warns_and_never_replaces(admin):
    text = 'keyspaces.filed = { kind = "doc", fields = { "/tags" = { merge = "set" } } }'
    admin.create_keyspace("filed", "doc")
    admin.documents("filed").put("a", {"tags": [1]})
    with pytest.warns(polyarch.SchemaWarning, match="merge convert filed"):
        assert admin.ensure_schema(text).unconverted == 1
    assert admin.ensure_schema(text).added == ()
    with pytest.raises(polyarch.Rejected, match=r"`/tags=@set`.*`/tags=@sum`"):
        admin.ensure_schema(text.replace("set", "sum"))


def test_the_declarations_follow_what_a_model_writes(admin):
    class Visit(BaseModel):
        count: int = Field(validation_alias=AliasChoices("old", "count"))
        at: Annotated[datetime, PlainSerializer(lambda time: int(time.timestamp()))]

    admin.ensure("written", Visit).put("a", Visit(count=1, at=datetime(2026, 3, 1, tzinfo=UTC)))
    assert admin.types("written") == {"/count": "integer"}


def test_a_version_learns_where_the_keyspace_or_its_documents_contradict_it(admin):
    def ensure(**fields):
        admin.ensure("versions", create_model("Version", **{name: (kind, ...) for name, kind in fields.items()}))

    ensure(a=int, b=str)
    admin.documents("versions").put("k", {"a": 1, "b": "soon"})
    with pytest.warns(polyarch.SchemaWarning, match="requires `/b`"):
        ensure(a=int)
    with pytest.warns(polyarch.SchemaWarning, match="keyspace type versions --remove"):
        ensure(a=int | str, b=str)
    with pytest.raises(polyarch.Rejected, match="do not fit one of `/b=@integer`"):
        ensure(a=int, b=int)


def test_a_new_default_with_elements_names_the_command_that_stores_it(admin):
    old = create_model("Old", name=str)
    roles = (set[str], Field(default_factory=lambda: {"read"}))
    new = create_model("New", __base__=old, roles=roles, keys=(dict[str, SecretStr], {"a": SecretStr("b")}))
    admin.ensure("filled", old).put("ada", old(name="Ada"))
    with pytest.warns(polyarch.SchemaWarning) as warned:
        admin.ensure("filled", new)
    assert [str(one.message).split("run ")[1] for one in warned] == [
        """`polyarch update filled --fill '/roles=["read"]'`"""
    ]


def test_a_time_whose_default_has_no_offset_is_stored_as_it_is(admin):
    class Post(BaseModel):
        created_at: datetime = Field(default_factory=datetime.now)
        seen_at: datetime | None = Field(default_factory=datetime.now)
        sent_at: datetime = Field(default_factory=lambda: datetime.now(UTC))

    post = Post()
    posts = admin.ensure("naive", Post)
    posts.put("a", post)
    assert (posts.get("a").value, admin.types("naive")) == (post, {"/sent_at": "time"})


def test_an_integer_can_become_a_float_and_both_versions_start(admin):
    for kind in (int, float, int):
        admin.ensure("widened", create_model("Version", weight=(kind, ...)))
    assert admin.types("widened") == {"/weight": "number"}


@pytest.mark.parametrize("alias", ["validation_alias", "serialization_alias"])
def test_a_model_that_cannot_read_its_own_names_is_rejected(admin, alias):
    with pytest.raises(TypeError, match="give the field one `alias`"):
        admin.ensure("aliased", create_model("Version", count=(int, Field(**{alias: "n"}))))


def test_a_none_that_the_type_rejects_is_stored_as_an_absent_field(admin):
    line = create_model("Line", tax=(float, None), note=(str | None, None))
    item = create_model("Item", price=(float, None), lines=(list[line], ...))
    items = admin.ensure("lax", item)
    items.put("a", item(lines=[line()]))
    assert admin.documents("lax").get("a").value == {"lines": [{"note": None}]}
    for price in (2.5, None):
        with items.edit("a") as one:
            one.price = price
        assert items.get("a").value.price == price
