"""Decimal numbers as JSON numbers, which nodes store as 64-bit integers or as doubles."""

import math
from decimal import Decimal
from typing import Annotated, Any, TypeAlias

from .._errors import InvalidValue

Number: TypeAlias = int | float | Decimal


def json_number(number: Number) -> int | float:
    """The JSON number with the same decimal digits. A float stands for the digits that it prints."""
    if isinstance(number, bool) or not isinstance(number, int | float | Decimal):
        raise TypeError(f"an amount must be int, float or Decimal, not {type(number).__name__}")
    exact = Decimal(repr(float(number))) if isinstance(number, float) else Decimal(number)
    if exact.is_finite():
        if -(2**63) <= exact < 2**64 and exact == int(exact):
            return int(exact)
        nearest = float(exact)
        if math.isfinite(nearest) and Decimal(repr(nearest)) == exact:
            return nearest
    message = f"{exact} cannot be stored exactly, so nothing was written; use a finite number of at most 15 digits"
    raise InvalidValue(message, "invalid-value")


class AsJsonNumber:
    """An annotation for Pydantic, which is imported only when a model is used."""

    def __get_pydantic_core_schema__(self, source: Any, handler: Any) -> Any:
        from pydantic import PlainSerializer

        return PlainSerializer(json_number, when_used="json").__get_pydantic_core_schema__(source, handler)


Amount: TypeAlias = Annotated[Decimal, AsJsonNumber()]
"""A `Decimal` that a model stores as a JSON number. Pydantic stores a plain `Decimal` as a string."""
