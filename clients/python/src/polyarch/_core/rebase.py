"""Applies the changes of a model to the stored document, which can have members that the model does not have.

`stored` is the document, `before` the JSON of the model as it was read, and `after` that of the changed model `value`.
"""

import contextlib
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from .._errors import InvalidValue
from .codec import adapter
from .fields import ABSENT, dump, is_same
from .models import SEQUENCES, Member, members_in_json, unwrapped


class Element(NamedTuple):
    """A nested object or array as it was read. The identity of `value` follows it when the program moves it."""

    value: Any
    stored: Any
    before: Any
    kind: type | None = None
    """The class as which it was read."""
    items: tuple[Any, ...] | None = None
    """The content of a set, as it was read."""
    keys: Mapping[str, str] | None = None
    """The stored spelling of the keys of a map that the model spells differently."""


def elements_of(stored: Any, before: Any, value: Any) -> Iterator[Element]:
    """A value and all its nested objects and arrays."""
    inner = unwrapped(value)
    items = tuple(inner) if isinstance(inner, set | frozenset) else None
    keys = stored_keys(stored, before, inner)
    yield Element(value, stored, before, type(inner), items, keys)
    value = inner
    elements = []
    if isinstance(stored, dict) and isinstance(before, dict):
        found = members_in_json(value, before)
        for name, one in found.items():
            if (held := keys.get(name) or stored_name(name, found, stored)) in stored:
                elements.append(Element(one.value, stored[held], before[name]))
    elif is_parallel(stored, before, value):
        elements = list(map(Element, value, stored, before))
    for element in elements:
        # Scalars and the empty tuple have no identity of their own.
        if isinstance(element.stored, dict | list) and isinstance(element.before, dict | list) and element.before != []:
            yield from elements_of(element.stored, element.before, element.value)


def stored_keys(stored: Any, before: Any, value: Any) -> dict[str, str]:
    """A key such as a time or a UUID has several spellings."""
    if not (isinstance(value, Mapping) and isinstance(stored, dict) and isinstance(before, dict)):
        return {}
    names = {one.name: name for name, one in members_in_json(value, before).items() if name not in stored}
    kinds = {type(key) for key in names} - {str}
    others = (held for held in stored if held not in before)
    return {names[key]: held for held in others for key in readings(held, kinds) if key in names}


def stored_name(name: str, members: dict[str, Member], stored: dict[str, Any]) -> str:
    """A renamed field keeps its stored name, which older programs and the declarations know, unless it shares that."""
    if name in stored or name not in members:
        return name
    for alias in members[name].aliases:
        if alias in stored:
            readers = [other for other, one in members.items() if alias == other or alias in one.aliases]
            return alias if readers == [name] else name
    return name


def is_parallel(stored: Any, before: Any, value: Any) -> bool:
    if not (isinstance(stored, list) and isinstance(before, list) and isinstance(value, SEQUENCES)):
        return False
    return len(stored) == len(before) == len(value)


class Rebase:
    def __init__(self, elements: tuple[Element, ...] = ()) -> None:
        self._elements = {id(element.value): element for element in elements}
        self._reads = {id(element.stored): element for element in elements}
        self._placed: set[int] = set()
        # For each array, the elements that have left it, possibly for another place, and those that are new.
        self._replacements: list[tuple[list[Element], list[Any]]] = []

    def apply(self, stored: Any, before: Any, after: Any, value: Any) -> Any:
        result = self._edit(stored, before, after, value)
        for left, new in self._replacements:
            gone = [element for element in left if id(element.stored) not in self._placed]
            check_nothing_is_lost([one.stored for one in gone], [one.before for one in gone], new)
        return result

    def _edit(self, stored: Any, before: Any, after: Any, value: Any) -> Any:
        self._placed.add(id(stored))
        value = unwrapped(value)
        read = self._reads.get(id(stored)) or Element(value, stored, before)
        if isinstance(stored, dict) and isinstance(before, dict) and isinstance(after, dict):
            if is_other_variant(read.kind, value):
                return self._new(after, value)
            return self._object(read._replace(before=before), after, value)
        if isinstance(stored, list) and isinstance(before, list) and isinstance(after, list):
            if read.items is not None and isinstance(value, set | frozenset):
                return self._set(stored, before, after, set(read.items) - value)
            return self._array(stored, before, after, value)
        return stored if is_same(before, after) else self._new(after, value)

    def _new(self, after: Any, value: Any) -> Any:
        """The JSON of a value that was not stored. The program can have moved stored elements into it."""
        value = unwrapped(value)
        if isinstance(after, dict):
            found = members_in_json(value, after)
            return after | {name: self._moved_or_new(after[name], one.value) for name, one in found.items()}
        if is_parallel(after, after, value):
            return list(map(self._moved_or_new, after, value))
        return after

    def _moved_or_new(self, after: Any, value: Any) -> Any:
        source = self._elements.get(id(value))
        return self._edit(source.stored, source.before, after, value) if source else self._new(after, value)

    def _set(self, stored: list[Any], before: list[Any], after: list[Any], removed: set[Any]) -> list[Any]:
        """An element that is stored in another spelling would be a new one, which undoes a concurrent removal."""
        old = set(map(dump, before))
        new = set(map(dump, after))
        kinds = {type(one) for one in removed}
        others = (one for one in stored if dump(one) not in new)
        gone = [one for one in others if dump(one) in old or not removed.isdisjoint(readings(one, kinds))]
        added = [one for one in after if dump(one) not in old]
        # The elements of a set cannot change in place, so a new one may be a changed copy.
        check_nothing_is_lost(gone, [one for one in before if dump(one) not in new], added)
        dropped = set(map(id, gone))
        return [one for one in stored if id(one) not in dropped] + added

    def _object(self, read: Element, after: dict[str, Any], value: Any) -> Any:
        stored = read.stored
        before = read.before
        found = members_in_json(value, after)
        result = dict(stored)
        for name in before | after:
            member = found.get(name)
            held = (read.keys or {}).get(name) or stored_name(name, found, stored)
            if member and held not in stored and must_be_stored(member, after[name]):
                result[name] = self._moved_or_new(after[name], member.value)
                continue
            child = member.value if member else None
            source = self._elements.get(id(child)) or Element(child, stored.get(held, ABSENT), before.get(name, ABSENT))
            result[held] = self._edit(source.stored, source.before, after.get(name, ABSENT), child)
        return {name: one for name, one in result.items() if one is not ABSENT}

    def _array(self, stored: list[Any], before: list[Any], after: list[Any], value: Any) -> Any:
        if not any(id(one) in self._reads for one in stored):
            # Equal sets can have different orders, as after a pickle was loaded by another process.
            is_same_set = isinstance(value, set | frozenset) and sorted(map(dump, before)) == sorted(map(dump, after))
            if is_same_set or is_same(before, after):
                return stored
            if not isinstance(value, SEQUENCES) or len(stored) != len(before):
                check_nothing_is_lost(stored, before, after)
                return self._new(after, value)
        values = value if isinstance(value, SEQUENCES) and len(value) == len(after) else [None] * len(after)
        sources = [self._elements.get(id(one)) for one in values]
        # An element that the program has copied is found by its JSON.
        kept = {id(source.stored) for source in sources if source}
        unclaimed: defaultdict[str, deque[Element]] = defaultdict(deque)
        for element in map(Element, stored, stored, before):
            if id(element.stored) not in kept:
                unclaimed[dump(element.before)].append(element)
        result = []
        new = []
        guessed = []
        for one, plain, source in zip(values, after, sources, strict=True):
            if not source and (equal := unclaimed.get(dump(plain))):
                source = equal.popleft()
                guessed.append(source)
            if source:
                result.append(self._edit(source.stored, source.before, plain, one))
            else:
                result.append(self._new(plain, one))
                new.append(plain)
        for source in guessed:
            check_is_unambiguous(source, unclaimed[dump(source.before)])
        self._replacements.append(([element for equal in unclaimed.values() for element in equal], new))
        return result


def readings(plain: Any, kinds: Iterable[Any]) -> list[Any]:
    """The values of these types that JSON spells."""
    values = []
    for kind in kinds:
        with contextlib.suppress(ValueError, TypeError):
            values.append(adapter(kind).validate_json(dump(plain)))
    return values


def is_other_variant(kind: type | None, value: Any) -> bool:
    """Whether an object replaces one of an unrelated class, whose unknown members must not pass to it."""
    if kind is None or value is None or isinstance(value, Mapping):
        return False
    # `Box(...)` is read as a `Box[int]`.
    return not isinstance(value, kind) and not issubclass(kind, type(value))


def must_be_stored(member: Member, plain: Any) -> bool:
    """Other defaults are not written, so that they do not conflict with the values of another writer."""
    return member.is_explicit or is_generated(member, plain)


def is_generated(member: Member, plain: Any) -> bool:
    """Whether the next read could have another default, such as a new id or a later date."""
    if isinstance(plain, dict):
        found = members_in_json(unwrapped(member.value), plain)
        return any(is_generated(one, plain[name]) for name, one in found.items())
    return member.has_factory and plain != []


def check_nothing_is_lost(stored: list[Any], before: list[Any], new: list[Any]) -> None:
    """A new element may be a changed copy of one that is gone, or may be unrelated. A guess could corrupt it."""
    if not any(isinstance(one, dict | list) for one in new):
        return
    if unknown := set(member_paths(stored)) - set(member_paths(before)):
        message = (
            f"nothing was written, because the edit replaces array elements whose members {sorted(unknown)} the model"
            " does not have; change the elements in place, or remove and add them in separate edits"
        )
        raise InvalidValue(message, "invalid-value")


def check_is_unambiguous(kept: Element, removed: Iterable[Element]) -> None:
    """Copies of elements that look equal do not show which of them the program has removed."""
    if isinstance(kept.stored, dict) and any(not is_same(kept.stored, one.stored) for one in removed):
        message = (
            "nothing was written, because the edit removes one of several array elements that differ only in members"
            " that the model does not have; remove the element in place"
        )
        raise InvalidValue(message, "invalid-value")


def member_paths(plain: Any, path: str = "") -> Iterator[str]:
    if isinstance(plain, dict):
        for name, one in plain.items():
            yield f"{path}/{name}"
            yield from member_paths(one, f"{path}/{name}")
    elif isinstance(plain, list):
        for one in plain:
            yield from member_paths(one, path)
