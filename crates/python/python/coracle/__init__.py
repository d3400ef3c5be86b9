"""A client of a Coracle cluster.

It follows the leader, replaces lost sessions, and has each message executed exactly once::

    with coracle.connect("host1,host2,host3") as cluster:
        answer = cluster.request(b"hello")
"""

from ._copy import AsyncCopy, Copy, Row
from ._errors import (
    AnswerTimeout,
    AnswerTooLong,
    Closed,
    ConnectTimeout,
    CopyLost,
    Disconnected,
    Error,
    Forgotten,
    InvalidArgument,
    MessageTooLong,
    OtherHistory,
    QueriesUnsupported,
    QueryRefused,
    QueryTimeout,
    Rejected,
    SendTimeout,
    ServiceNotNumbered,
    TooLate,
)
from ._feed import AsyncFeed, Feed, FeedEvent, TopicEvent
from ._follow import Update, follow
from ._native import Connection, PendingAnswer, Subscription, connect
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
    "AsyncCopy",
    "AsyncFeed",
    "Closed",
    "ConnectTimeout",
    "Connection",
    "Copy",
    "CopyLost",
    "Disconnected",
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
    "PendingAnswer",
    "QueriesUnsupported",
    "QueryRefused",
    "QueryTimeout",
    "Received",
    "Rejected",
    "Report",
    "ReportsLost",
    "Row",
    "SendTimeout",
    "ServiceNotNumbered",
    "Subscription",
    "TooLate",
    "TooLongAnswer",
    "TopicEvent",
    "Unanswered",
    "Update",
    "connect",
    "follow",
]
