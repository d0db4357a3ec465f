"""The HTTP connections of the two forms. Neither follows a redirect, or repeats a write by itself."""

from .._core.effects import Send

# Nodes close a connection that is idle for 30 s.
IDLE_SECONDS = 20.0
# A node sends an event at least every 10 s.
STREAM_SILENCE_SECONDS = 30.0


def headers_of(request: Send) -> dict[str, str]:
    """A node compresses streams, and a proxy may compress other responses."""
    return request.headers | {"Accept-Encoding": "gzip"}
