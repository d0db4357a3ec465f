"""The encoding of the application's strings."""

from .._errors import InvalidValue


def utf8(text: str, errors: str = "strict") -> bytes:
    try:
        return text.encode(errors=errors)
    except UnicodeEncodeError as error:
        message = f"a string has the lone surrogate {text[error.start]!a}, which UTF-8 cannot store; nothing was sent"
        raise InvalidValue(message, "invalid-value") from error
