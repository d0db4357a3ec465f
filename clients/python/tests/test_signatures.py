"""Generates the signatures in the client's page from the installed package. `UPDATE_REFERENCE=1` writes them."""

import ast
import os
import re
from pathlib import Path

import polyarch

PAGE = Path(__file__).parents[3] / "docs/clients/python.md"
BLOCK = re.compile(r"(?<=^```pyi\n).*?(?=^```)", re.DOTALL | re.MULTILINE)
# The exported names, and others that their signatures use.
LISTED = [*polyarch.__all__, "CallOptions", "Key", "Kind", "Number", "Options", "Queries", "Register", "TokenFunction"]


def definitions():
    """The top-level statements of the package by the name that they define. A public module wins over the core."""
    found = {}
    package = Path(polyarch.__file__).parent
    for file in sorted(package.glob("_core/*.py")) + sorted(package.glob("*.py")):
        for node in ast.parse(file.read_text()).body:
            found[name_of(node)] = node
    return found


def name_of(node):
    match node:
        case ast.ClassDef(name=name) | ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
            return name
        case ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]):
            return name
    return "_"


def function_text(node):
    decorators = [ast.unparse(one) for one in node.decorator_list]
    result = ast.unparse(node.returns)
    if "operation" in decorators:
        result = result.removeprefix("Steps[").removesuffix("]")
    if "iteration" in decorators:
        result = result.replace("Items", "Generator", 1)
    if "property" in decorators:
        return f"{node.name}: {result}"
    parameters = re.sub(r"^self(: '[^']*')?(, )?", "", ast.unparse(node.args))
    prefix = "async " if isinstance(node, ast.AsyncFunctionDef) else ""
    text = f"{prefix}def {node.name}({parameters}) -> {result}".replace("=", " = ")
    return re.sub(r"'(\w+\[[^']*\])'", r"\1", text)


def members_and_bases(node, known):
    """The members include those of bases that are not listed. Of overloads, the first is that of the blocking form."""
    members = {}
    bases = []
    for member in node.body:
        if isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef):
            members.setdefault(member.name, function_text(member))
        elif isinstance(member, ast.AnnAssign):
            members[name_of(member)] = f"{name_of(member)}: {ast.unparse(member.annotation)}"
        if name_of(member) == "__init__":
            members |= attributes(member)
    for base in map(ast.unparse, node.bases):
        name = base.partition("[")[0]
        if name in known and name not in LISTED:
            inherited, indirect = members_and_bases(known[name], known)
            members |= {name: text for name, text in inherited.items() if name not in members}
            if len(node.bases) == 1:
                bases = indirect
        elif name != "ABC":
            bases.append(base)
    return members, bases


def attributes(constructor):
    """The parameters that a constructor stores under their own name."""
    statements = [ast.unparse(one) for one in constructor.body]
    stored = [one for one in constructor.args.args if f"self.{one.arg} = {one.arg}" in statements]
    return {one.arg: ast.unparse(one) for one in stored}


def definition_text(node, known):
    if isinstance(node, ast.FunctionDef):
        return function_text(node)
    if not isinstance(node, ast.ClassDef):
        return f"{name_of(node)} = {ast.unparse(node.value)}"
    members, bases = members_and_bases(node, known)
    head = f"class {node.name}({', '.join(bases)})".removesuffix("()")
    # The methods of the two forms are for the client itself.
    if node.name in ("Blocking", "Async"):
        return head
    lines = [f"    {text}" for name, text in members.items() if not name.startswith("_")]
    return "\n".join([f"\n{head}:", *lines, ""]) if lines else head


def signatures():
    known = definitions()
    nodes = [known[name] for name in sorted(LISTED)]
    nodes.sort(key=lambda node: (not name_of(node).startswith("connect"), isinstance(node, ast.ClassDef)))
    text = "\n".join(definition_text(node, known) for node in nodes)
    return re.sub(r"\n{3,}", "\n\n", text).strip() + "\n"


def test_the_signatures_in_the_manual_are_current():
    generated = signatures()
    if "UPDATE_REFERENCE" in os.environ:
        PAGE.write_text(BLOCK.sub(lambda _: generated, PAGE.read_text()))
    assert BLOCK.findall(PAGE.read_text()) == [generated], "run .ci/python-client with UPDATE_REFERENCE=1"
