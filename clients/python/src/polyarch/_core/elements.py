"""Paths into arrays that are stored by their elements, such as `/items/~[id]"a"/note` and `/tags/~[]"sale"`."""

import json
import re
from typing import Any

from .fields import ABSENT, dump, is_same, pointer, unescaped

ELEMENT = re.compile(r"/~\[([^/\]]*)\]([^/]*)")


def element_path(array: str, id_member: str, element_id: str | int) -> str:
    """The path of an element of the list at the JSON Pointer `array`, which is declared as `@list:` and `id_member`.

    `element_path("/items", "id", "a") + "/qty"` is the quantity of the item whose id is "a".

    An element of a `@set` is named by its value instead, as in `/tags/~[]"sale"`.
    """
    if isinstance(element_id, bool) or not isinstance(element_id, str | int):
        raise TypeError(f"an id must be str or int, not {type(element_id).__name__}")
    name = pointer("", id_member)[1:].replace("]", "~2")
    return f"{array}/~[{name}]{pointer('', dump(element_id))[1:]}"


def with_wildcards(path: str) -> str:
    """The path with `*` for each element."""
    return ELEMENT.sub("/*", path)


def is_in_array(path: str) -> bool:
    return "/~[" in path


def differs_at(before: Any, after: Any, path: str) -> bool:
    """Whether two documents differ at a path, or else at the innermost value above it that `before` has."""
    for part in path.split("/")[1:]:
        inner = child(before, part)
        if inner is ABSENT:
            break
        before = inner
        after = child(after, part)
    return not is_same(before, after)


def child(value: Any, part: str) -> Any:
    """The member or the element that a part of a path names."""
    element = ELEMENT.fullmatch(f"/{part}")
    if not element:
        return value.get(unescaped(part), ABSENT) if isinstance(value, dict) else ABSENT
    name, id_text = element.groups()
    if not isinstance(value, list) or not id_text:
        return ABSENT
    wanted = json.loads(unescaped(id_text))
    id_part = name.replace("~2", "]")
    return next((item for item in value if is_same(child(item, id_part) if name else item, wanted)), ABSENT)
