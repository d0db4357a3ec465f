"""The fields that a model also reads under an earlier name. A node knows only the name that a request gives."""

from collections.abc import Iterator, Mapping
from typing import Any

from .._errors import InvalidValue
from .calls import Scope
from .codec import adapter
from .effects import Steps
from .fields import is_within, pointer
from .paths import FIELD_LISTS, stored_fields
from .search import Search


def renames(schema: Any, path: str, definitions: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """The path and an earlier path of each renamed field outside of arrays and maps."""
    if schema["type"] == "definition-ref":
        # A recursive model is followed once.
        others = {name: one for name, one in definitions.items() if name != schema["schema_ref"]}
        if schema["schema_ref"] in definitions:
            yield from renames(definitions[schema["schema_ref"]], path, others)
    elif "schema" in schema:
        yield from renames(schema["schema"], path, definitions)
    elif schema["type"] in FIELD_LISTS:
        fields = {name: field for _, name, field in stored_fields(schema)}
        for name, field in fields.items():
            # An alias that is another field only supplies a default.
            for alias in (one for one in earlier_names(field) if one not in fields):
                yield pointer(path, name), pointer(path, alias)
            yield from renames(field["schema"], pointer(path, name), definitions)


def earlier_names(field: Any) -> list[str]:
    choices = field.get("validation_alias")
    paths = [one for one in choices if isinstance(one, list)] if isinstance(choices, list) else []
    return [one[0] for one in paths if len(one) == 1]


def unfinished_renames(scope: Scope, keyspace: str, model: Any) -> Steps[dict[str, str]]:
    """The earlier path of each field that a stored document has only there."""
    schema = adapter(model).core_schema
    definitions = {one["ref"]: one for one in schema.get("definitions", ())}
    found = {}
    for path, earlier in renames(schema, "", definitions):
        conditions = [{"path": earlier, "op": "exists"}, {"path": path, "op": "absent"}]
        results = Search(scope, keyspace, {"where": conditions, "context": False}, 1)
        while not results.is_done:
            if (yield from results.next_items()):
                found[path] = earlier
    return found


def check_is_stored(keyspace: str, unfinished: Mapping[str, str], path: str) -> None:
    """Rejects a path under which a query or a field edit would miss the values of older documents."""
    for renamed, earlier in unfinished.items():
        if is_within(path, renamed):
            message = (
                f"documents of {keyspace!r} still store {renamed!r} as {earlier!r}, so only reads and edits can use the"
                f" field. Run `polyarch update {keyspace} --rename {earlier}={renamed}`, and call `ensure` again"
            )
            raise InvalidValue(message, "invalid-value")
