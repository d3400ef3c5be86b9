"""A client of a Coracle cluster.

It follows the leader, replaces lost sessions, and has each message executed exactly once::

    with coracle.connect("host1,host2,host3") as cluster:
        answer = cluster.request(b"hello")
"""

from ._errors import (
    AnswerTimeout,
    AnswerTooLong,
    Closed,
    ConnectTimeout,
    Error,
    Forgotten,
    InvalidArgument,
    MessageTooLong,
    OtherHistory,
    QueryRefused,
    QueryTimeout,
    Rejected,
    SendTimeout,
    ServiceNotNumbered,
    TooLate,
)
from ._feed import AsyncFeed, Feed, FeedEvent
from ._native import Connection, connect
from ._received import (
    Answer,
    Dropped,
    Message,
    NewLeader,
    NewSession,
    Received,
    Report,
    ReportsLost,
    TooLongAnswer,
    Unanswered,
)

__all__ = [
    "Answer",
    "AnswerTimeout",
    "AnswerTooLong",
    "AsyncFeed",
    "Closed",
    "ConnectTimeout",
    "Connection",
    "Dropped",
    "Error",
    "Feed",
    "FeedEvent",
    "Forgotten",
    "InvalidArgument",
    "Message",
    "MessageTooLong",
    "NewLeader",
    "NewSession",
    "OtherHistory",
    "QueryRefused",
    "QueryTimeout",
    "Received",
    "Rejected",
    "Report",
    "ReportsLost",
    "SendTimeout",
    "ServiceNotNumbered",
    "TooLate",
    "TooLongAnswer",
    "Unanswered",
    "connect",
]
