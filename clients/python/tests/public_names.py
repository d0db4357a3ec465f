"""Prints the public names of the installed client, which each release freezes as `python-names.txt`."""

import dataclasses
import inspect
import typing

import polyarch
import polyarch.testing
from polyarch._client import CallOptions, Options


def parameters(name, function):
    """A line for each parameter. That of a positional one has its position."""
    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        kind = parameter.kind.name.lower()
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            yield f"{name}({kind})"
        elif parameter.name != "self" and not parameter.name.startswith("_"):
            place = "" if parameter.kind is parameter.KEYWORD_ONLY else f" {position}"
            line = f"{name}({parameter.name}: {kind}{place})"
            yield line
            if parameter.default is not parameter.empty:
                yield f"{line} is optional"


def class_names(name, kind):
    for base in kind.__mro__[1:]:
        if base.__name__ in polyarch.__all__ or (issubclass(base, Exception) and base.__module__ == "builtins"):
            yield f"{name} is a {base.__name__}"
    if dataclasses.is_dataclass(kind):
        yield f"{name} is a dataclass"
        yield from (f"{name}.{one.name}" for one in dataclasses.fields(kind) if not one.name.startswith("_"))
    if dataclasses.is_dataclass(kind) or issubclass(kind, (Exception, polyarch.testing.TestCluster)):
        yield from parameters(name, kind.__init__)
    own = {member for base in kind.__mro__ if base.__module__.startswith("polyarch") for member in vars(base)}
    for member in own:
        if not member.startswith("_") or member in ("__enter__", "__exit__", "__aenter__", "__aexit__"):
            yield f"{name}.{member}"
            if inspect.isfunction(function := getattr(kind, member, None)):
                yield from parameters(f"{name}.{member}", function)


def public_names():
    names = set()
    items = {name: getattr(polyarch, name) for name in polyarch.__all__}
    items |= {f"testing.{name}": getattr(polyarch.testing, name) for name in polyarch.testing.__all__}
    for name, item in items.items():
        names.add(name)
        if inspect.isclass(item):
            names.update(class_names(name, item))
        elif inspect.isfunction(item):
            names.update(parameters(name, item))
    for function, options in {"connect": Options, "connect_async": Options, "Client.with_options": CallOptions}.items():
        names.update(f"{function}({option}: option)" for option in typing.get_type_hints(options))
    # Attributes that only instances have. The client connects to nothing.
    with polyarch.connect("http://127.0.0.1:1") as db:
        for name, instance in {"Handle": db.counters("counter"), "Error": polyarch.Error("")}.items():
            names.update(f"{name}.{member}" for member in vars(instance) if not member.startswith("_"))
    return names


if __name__ == "__main__":
    print(*sorted(public_names()), sep="\n")
