//! Describes the commands of clients, and the events that clients get, for the event log.

use runtime::event_log::EventCode;
use runtime::event_log::codes::driver as codes;
use wire::control::{Command, Event, PublicationReady, Request};
use wire::position::StreamId;

/// The event code of a command, and its values as text; `None` if Aeron's logging agent has no code
/// for the command. The token of a request to terminate the driver is left out.
pub(super) fn command(command: &Command<'_>) -> Option<(EventCode, String)> {
    let (code, values) = match command.request {
        Request::AddPublication { stream_id, channel } => {
            (codes::CMD_IN_ADD_PUBLICATION, stream(stream_id, channel))
        }
        Request::AddExclusivePublication { stream_id, channel } => {
            (codes::CMD_IN_ADD_EXCLUSIVE_PUBLICATION, stream(stream_id, channel))
        }
        Request::AddSubscription { stream_id, channel } => {
            (codes::CMD_IN_ADD_SUBSCRIPTION, stream(stream_id, channel))
        }
        Request::RemovePublication { registration_id, revoke } => {
            let revoked = if revoke { ", revoked" } else { "" };
            let text = format!("publication {}{revoked}", registration_id.0);
            (codes::CMD_IN_REMOVE_PUBLICATION, text)
        }
        Request::RemoveSubscription { registration_id } => {
            (codes::CMD_IN_REMOVE_SUBSCRIPTION, format!("subscription {}", registration_id.0))
        }
        Request::AddDestination { registration_id, channel } => {
            (codes::CMD_IN_ADD_DESTINATION, format!("publication {}, {channel}", registration_id.0))
        }
        Request::RemoveDestination { registration_id, channel } => {
            let text = format!("publication {}, {channel}", registration_id.0);
            (codes::CMD_IN_REMOVE_DESTINATION, text)
        }
        Request::RemoveDestinationById { registration_id, destination } => {
            let text = format!("publication {}, destination {}", registration_id.0, destination.0);
            (codes::CMD_IN_REMOVE_DESTINATION_BY_ID, text)
        }
        Request::AddReceiveDestination { registration_id, channel } => {
            let text = format!("subscription {}, {channel}", registration_id.0);
            (codes::CMD_IN_ADD_RCV_DESTINATION, text)
        }
        Request::RemoveReceiveDestination { registration_id, channel } => {
            let text = format!("subscription {}, {channel}", registration_id.0);
            (codes::CMD_IN_REMOVE_RCV_DESTINATION, text)
        }
        Request::AddCounter { type_id, label, .. }
        | Request::AddStaticCounter { type_id, label, .. } => {
            (codes::CMD_IN_ADD_COUNTER, format!("type {}, label {label}", type_id.0))
        }
        Request::RemoveCounter { registration_id } => {
            (codes::CMD_IN_REMOVE_COUNTER, format!("counter {}", registration_id.0))
        }
        Request::RejectImage { image, reason, .. } => {
            (codes::CMD_IN_REJECT_IMAGE, format!("image {}, reason {reason}", image.0))
        }
        Request::ClientKeepalive => (codes::CMD_IN_KEEPALIVE_CLIENT, String::new()),
        Request::ClientClose => (codes::CMD_IN_CLIENT_CLOSE, String::new()),
        Request::TerminateDriver { .. } => (codes::CMD_IN_TERMINATE_DRIVER, String::new()),
        Request::NextAvailableSessionId { .. } => return None,
    };
    let separator = if values.is_empty() { "" } else { ", " };
    let (client, id) = (command.client_id.0, command.correlation_id.0);
    Some((code, format!("client {client}, command {id}{separator}{values}")))
}

/// The event code of an event that the driver sends to its clients, and its values as text; `None`
/// if Aeron's logging agent has no code for the event.
pub(super) fn event(event: &Event<'_>) -> Option<(EventCode, String)> {
    Some(match event {
        Event::Error { offending, code, text } => {
            (codes::CMD_OUT_ERROR, format!("command {}: {code}: {text}", offending.0))
        }
        Event::PublicationError(error) => {
            let id = error.registration_id.0;
            let text = format!("publication {id}: {}: {}", error.code, error.text);
            (codes::CMD_OUT_ERROR, text)
        }
        Event::AvailableImage(image) => {
            let text = format!(
                "image {} for subscription {}, session {}, stream {}, from {}",
                image.image.0,
                image.subscription.0,
                image.session_id.0,
                image.stream_id.0,
                image.source_identity
            );
            (codes::CMD_OUT_AVAILABLE_IMAGE, text)
        }
        Event::UnavailableImage { image, subscription, stream_id, channel } => {
            let text = format!(
                "image {} of subscription {}, {}",
                image.0,
                subscription.0,
                stream(*stream_id, channel)
            );
            (codes::CMD_OUT_ON_UNAVAILABLE_IMAGE, text)
        }
        Event::PublicationReady(ready) => (codes::CMD_OUT_PUBLICATION_READY, publication(ready)),
        Event::ExclusivePublicationReady(ready) => {
            (codes::CMD_OUT_EXCLUSIVE_PUBLICATION_READY, publication(ready))
        }
        Event::SubscriptionReady { correlation_id, .. } => {
            (codes::CMD_OUT_SUBSCRIPTION_READY, format!("command {}", correlation_id.0))
        }
        Event::OperationSucceeded { correlation_id } => {
            (codes::CMD_OUT_ON_OPERATION_SUCCESS, format!("command {}", correlation_id.0))
        }
        Event::CounterReady { correlation_id, counter_id }
        | Event::StaticCounter { correlation_id, counter_id } => {
            let text = format!("command {}, counter {}", correlation_id.0, counter_id.0);
            (codes::CMD_OUT_COUNTER_READY, text)
        }
        Event::UnavailableCounter { registration_id, counter_id } => {
            let text = format!("registration {}, counter {}", registration_id.0, counter_id.0);
            (codes::CMD_OUT_ON_UNAVAILABLE_COUNTER, text)
        }
        Event::ClientTimedOut { client_id } => {
            (codes::CMD_OUT_ON_CLIENT_TIMEOUT, format!("client {}", client_id.0))
        }
        Event::NextAvailableSessionId { .. } => return None,
    })
}

fn stream(stream_id: StreamId, channel: &str) -> String {
    format!("stream {} of {channel}", stream_id.0)
}

fn publication(ready: &PublicationReady<'_>) -> String {
    format!(
        "command {}, publication {}, session {}, stream {}",
        ready.correlation_id.0, ready.registration_id.0, ready.session_id.0, ready.stream_id.0
    )
}

#[cfg(test)]
mod tests {
    use wire::control::{ClientId, CorrelationId, ErrorCode};

    use super::*;

    fn describe(request: Request<'_>) -> (EventCode, String) {
        let (client_id, correlation_id) = (ClientId(7), CorrelationId(9));
        command(&Command { client_id, correlation_id, request }).unwrap()
    }

    #[test]
    fn a_logged_command_shows_client_id_correlation_id_and_arguments() {
        let add = Request::AddSubscription { stream_id: StreamId(10), channel: "aeron:ipc" };
        let expected = "client 7, command 9, stream 10 of aeron:ipc".to_string();
        assert_eq!(describe(add), (codes::CMD_IN_ADD_SUBSCRIPTION, expected));
    }

    #[test]
    fn the_token_of_a_termination_is_never_logged() {
        let expected = "client 7, command 9".to_string();
        let terminate = Request::TerminateDriver { token: b"secret" };
        assert_eq!(describe(terminate), (codes::CMD_IN_TERMINATE_DRIVER, expected));
    }

    #[test]
    fn an_error_names_the_command_and_the_cause() {
        let error = Event::Error {
            offending: CorrelationId(9),
            code: ErrorCode::UNKNOWN_HOST,
            text: "cannot resolve a",
        };
        let expected = "command 9: unknown host: cannot resolve a".to_string();
        assert_eq!(event(&error), Some((codes::CMD_OUT_ERROR, expected)));
    }
}
