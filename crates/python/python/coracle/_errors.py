"""The exceptions of the package. The native module looks them up by name."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._native import PendingAnswer


class Error(Exception):
    """The base of all exceptions. Raised itself if the connection cannot continue."""


class InvalidArgument(Error, ValueError):
    """The members or an option are invalid, or `request` was called with `numbered=False`."""


class ConnectTimeout(Error, TimeoutError):
    """No session was opened within `connect_timeout`."""


class Rejected(Error):
    """The secret is missing or wrong."""


class ServiceNotNumbered(Error):
    """The service does not use numbered messages: connect with `numbered=False`."""


class MessageTooLong(Error, ValueError):
    """The message was not sent."""


class AnswerTooLong(Error):
    """The message was executed, but its answer is too long to be sent."""


class SendTimeout(Error, TimeoutError):
    """The message was not sent, so it is safe to send it again."""


class AnswerTimeout(Error, TimeoutError):
    """The connection keeps sending the message. A new request would be executed too."""

    pending: PendingAnswer | None = None
    """After `request` or `wait`: pass it to `wait`, for the answer of the same execution."""

    def __reduce__(self) -> tuple[object, ...]:
        """Leaves `pending` out, so that a worker process can pass the exception on."""
        return type(self), self.args


class Forgotten(Error):
    """The service has forgotten the client: the message may or may not have been executed."""


class Disconnected(Error):
    """The service has ended this connection, because the client was silent. Connect again."""


class QueryRefused(Error):
    """The service answers no queries, or has refused this one."""


class QueriesUnsupported(QueryRefused):
    """No member's service answers queries of this kind."""


class CopyLost(Error):
    """No member has this copy of tables any more. Begin a new one."""


class QueryTimeout(Error, TimeoutError):
    """No member answered in time. It is safe to repeat the query."""


class Closed(Error):
    """The connection was closed."""


class TooLate(Error):
    """The next events of the feed are no longer kept. The text names the oldest one."""


class OtherHistory(Error):
    """This history never had that event or report: the cluster was restored, or is another one."""
