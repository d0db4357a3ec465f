"""A client of Polyarch, a multi-master key-value store. Start with `connect` or `connect_async`."""

from ._batch import Batch, Transaction
from ._client import Client, Conversion, connect, connect_async
from ._core.amounts import Amount
from ._core.elements import element_path
from ._core.streams import Change, Event
from ._core.views import View
from ._documents import REMOVE, Candidate, Document, Documents, Remnant, Resolvers
from ._drivers import Async, Blocking
from ._errors import (
    ConditionFailed,
    Error,
    InvalidValue,
    NoEffect,
    OpenConflict,
    OutcomeUnknown,
    PartialWrite,
    Rejected,
    SessionBehind,
    Unavailable,
    Unreplicated,
)
from ._handles import Counters, Handle, Sets, Siblings, Values

__all__ = [
    "REMOVE",
    "Amount",
    "Async",
    "Batch",
    "Blocking",
    "Candidate",
    "Change",
    "Client",
    "ConditionFailed",
    "Conversion",
    "Counters",
    "Document",
    "Documents",
    "Error",
    "Event",
    "Handle",
    "InvalidValue",
    "NoEffect",
    "OpenConflict",
    "OutcomeUnknown",
    "PartialWrite",
    "Rejected",
    "Remnant",
    "Resolvers",
    "SessionBehind",
    "Sets",
    "Siblings",
    "Transaction",
    "Unavailable",
    "Unreplicated",
    "Values",
    "View",
    "connect",
    "connect_async",
    "element_path",
]
