"""A client of Polyarch, a multi-master key-value store. Start with `connect` or `connect_async`."""

from ._batch import Batch, Transaction
from ._client import Client, Conversion, Index, connect, connect_async
from ._core.amounts import Amount
from ._core.conditions import (
    Filter,
    Operator,
    Where,
    absent,
    any_of,
    at_least,
    at_most,
    contains,
    element,
    exists,
    greater_than,
    less_than,
    mistyped,
    none_of,
    not_equal,
    one_of,
    starts_with,
)
from ._core.elements import element_path
from ._core.reports import ReportRow
from ._core.schema import Ensured, json_schema
from ._core.search import Misfits, Total
from ._core.state import LiveEvent
from ._core.streams import Change, Event
from ._core.views import View
from ._documents import REMOVE, Candidate, Document, Documents, Remnant, Resolvers
from ._drivers import Async, Blocking
from ._errors import (
    ClientClosed,
    ConditionFailed,
    Error,
    InvalidValue,
    NoEffect,
    OpenConflict,
    OutcomeUnknown,
    PartialWrite,
    QueryWarning,
    Rejected,
    SchemaWarning,
    SessionBehind,
    Unavailable,
    Unreplicated,
)
from ._handles import Counters, Handle, Sets, Siblings, SiblingsRead, Values
from ._queries import Page, Plan

__all__ = [
    "REMOVE",
    "Amount",
    "Async",
    "Batch",
    "Blocking",
    "Candidate",
    "Change",
    "Client",
    "ClientClosed",
    "ConditionFailed",
    "Conversion",
    "Counters",
    "Document",
    "Documents",
    "Ensured",
    "Error",
    "Event",
    "Filter",
    "Handle",
    "Index",
    "InvalidValue",
    "LiveEvent",
    "Misfits",
    "NoEffect",
    "OpenConflict",
    "Operator",
    "OutcomeUnknown",
    "Page",
    "PartialWrite",
    "Plan",
    "QueryWarning",
    "Rejected",
    "Remnant",
    "ReportRow",
    "Resolvers",
    "SchemaWarning",
    "SessionBehind",
    "Sets",
    "Siblings",
    "SiblingsRead",
    "Total",
    "Transaction",
    "Unavailable",
    "Unreplicated",
    "Values",
    "View",
    "Where",
    "absent",
    "any_of",
    "at_least",
    "at_most",
    "connect",
    "connect_async",
    "contains",
    "element",
    "element_path",
    "exists",
    "greater_than",
    "json_schema",
    "less_than",
    "mistyped",
    "none_of",
    "not_equal",
    "one_of",
    "starts_with",
]
