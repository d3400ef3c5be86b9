"""What `Connection.receive` returns. The native module looks the classes up by name."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Answer:
    """The answer to the message for which `send` returned `number`. It is returned once."""

    number: int
    payload: bytes


@dataclass(frozen=True)
class Message:
    """Any other message of the service. The time is the cluster's, by default in ms since 1970."""

    timestamp: int
    payload: bytes


@dataclass(frozen=True)
class NewLeader:
    """An election has taken place. Messages without numbers may have been lost."""

    leader_member_id: int


@dataclass(frozen=True)
class NewSession:
    """A lost session was replaced. Messages without numbers may have been lost."""

    session_id: int


@dataclass(frozen=True)
class Unanswered:
    """The service has forgotten the client: this message may or may not have been executed."""

    number: int


@dataclass(frozen=True)
class TooLongAnswer:
    """This message was executed, but its answer has `length` bytes, and `limit` can be sent."""

    number: int
    length: int
    limit: int


@dataclass(frozen=True)
class Dropped:
    """So many messages and events were dropped, because 16 MiB of them waited for `receive`."""

    count: int


@dataclass(frozen=True)
class Report:
    """The next report for the option `recipient`. See `acknowledge` and `auto_acknowledge`."""

    number: int
    payload: bytes


@dataclass(frozen=True)
class ReportsLost:
    """The service has discarded the next `count` reports, which end with the number `last`."""

    count: int
    last: int


Received = (
    Answer | Message | NewLeader | NewSession | Unanswered | TooLongAnswer | Dropped
    | Report | ReportsLost
)
