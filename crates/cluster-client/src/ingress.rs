//! Routes to the members: one publication for each endpoint, or a single one that reaches the
//! leader by multicast or IPC.

use client::{ExclusivePublication, Handle, Pending};
use runtime::{Nanos, Now};
use wire::position::StreamId;
use wire::uri::{ChannelUri, key};

use crate::config::Config;
use crate::endpoints::{MemberEndpoint, parse_endpoints};
use crate::error::SessionError;

/// Time until a failed request for a publication is repeated. By then, a host name that was unknown
/// may resolve.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(500);

/// Creates routes to members from the configured channel.
#[derive(Clone)]
pub(crate) struct Ingress {
    channel: ChannelUri,
    stream_id: StreamId,
    /// Whether ingress endpoints are configured.
    has_endpoints: bool,
}

/// A route to one member, or to the current leader.
pub(crate) struct Route {
    /// The member at the end of the route; -1 if there are no endpoints, so that the route leads to
    /// the current leader.
    pub(crate) member_id: i32,
    /// Ingress endpoint of the member; empty if there are no endpoints.
    pub(crate) endpoint: String,
    channel: String,
    state: PublicationState,
}

enum PublicationState {
    Pending(Pending<ExclusivePublication>),
    Open(Box<ExclusivePublication>),
    Failed { cause: String, retry_at: Nanos },
}

impl Ingress {
    pub(crate) fn new(config: &Config) -> Result<Self, SessionError> {
        let channel =
            ChannelUri::parse(&config.ingress_channel).map_err(|error| SessionError::Channel {
                channel: config.ingress_channel.clone(),
                cause: error.to_string(),
            })?;
        let has_endpoints = !config.ingress_endpoints.is_empty();
        if channel.is_ipc() && has_endpoints {
            let cause = "ingress endpoints are for UDP, not for IPC".to_string();
            return Err(SessionError::Channel { channel: channel.to_string(), cause });
        }
        Ok(Self { channel, stream_id: StreamId(config.ingress_stream_id), has_endpoints })
    }

    /// Creates a route to each member in `text`, a list of ingress endpoints. Without configured
    /// endpoints, creates a single route to the leader.
    pub(crate) fn routes(&self, handle: &Handle, text: &str) -> Result<Vec<Route>, SessionError> {
        if !self.has_endpoints {
            return Ok(vec![self.route(handle, None)]);
        }
        let members = read_endpoints(text)?;
        Ok(members.iter().map(|member| self.route(handle, Some(member))).collect())
    }

    /// Creates a route to the leader `member_id`, whose endpoint is in the list `text`. Without
    /// configured endpoints, creates the single route to the current leader.
    pub(crate) fn route_to(
        &self,
        handle: &Handle,
        member_id: i32,
        text: &str,
    ) -> Result<Route, SessionError> {
        Ok(self.route(handle, self.leader_endpoint(member_id, text)?.as_ref()))
    }

    /// Like [`Ingress::route_to`], but adds the route to `routes` unless it is there already.
    /// Returns its index.
    pub(crate) fn add_route_to(
        &self,
        handle: &Handle,
        (member_id, text): (i32, &str),
        routes: &mut Vec<Route>,
    ) -> Result<usize, SessionError> {
        let member = self.leader_endpoint(member_id, text)?;
        let endpoint = member.as_ref().map_or("", |member| member.endpoint.as_str());
        Ok(routes.iter().position(|route| route.endpoint == endpoint).unwrap_or_else(|| {
            routes.push(self.route(handle, member.as_ref()));
            routes.len() - 1
        }))
    }

    /// Adds a route to each of `members` that no route reaches, unless one has its endpoint.
    pub(crate) fn add_missing_routes(
        &self,
        handle: &Handle,
        members: &[MemberEndpoint],
        routes: &mut Vec<Route>,
    ) {
        for member in members.iter().filter(|_| self.has_endpoints) {
            let is_known = routes.iter_mut().any(|route| {
                route.endpoint == member.endpoint
                    || route.member_id == member.member_id
                        && route.connected_publication().is_some()
            });
            if !is_known {
                routes.push(self.route(handle, Some(member)));
            }
        }
    }

    /// `None` without configured endpoints.
    fn leader_endpoint(
        &self,
        member_id: i32,
        text: &str,
    ) -> Result<Option<MemberEndpoint>, SessionError> {
        if !self.has_endpoints {
            return Ok(None);
        }
        let leader = read_endpoints(text)?.into_iter().find(|it| it.member_id == member_id);
        leader.map(Some).ok_or_else(|| SessionError::Endpoints {
            text: text.to_string(),
            cause: format!("no endpoint for the leader, member {member_id}"),
        })
    }

    pub(crate) fn route(&self, handle: &Handle, member: Option<&MemberEndpoint>) -> Route {
        let (member_id, endpoint, channel) = match member {
            None => (-1, String::new(), self.channel.to_string()),
            Some(MemberEndpoint { member_id, endpoint }) => {
                let channel = self.channel.clone().with(key::ENDPOINT, endpoint);
                (*member_id, endpoint.clone(), channel.to_string())
            }
        };
        let state =
            PublicationState::Pending(handle.add_exclusive_publication(&channel, self.stream_id));
        Route { member_id, endpoint, channel, state }
    }
}

fn read_endpoints(text: &str) -> Result<Vec<MemberEndpoint>, SessionError> {
    parse_endpoints(text).map_err(|error| SessionError::Endpoints {
        text: text.to_string(),
        cause: error.to_string(),
    })
}

impl Route {
    /// Takes the driver's answer to the request for the publication. If the request has failed,
    /// repeats it after a delay. Returns true if this call took an answer or repeated the request.
    pub(crate) fn poll(&mut self, ingress: &Ingress, handle: &Handle, now: Now) -> bool {
        match &mut self.state {
            PublicationState::Pending(pending) => match pending.poll() {
                Ok(None) => return false,
                Ok(Some(publication)) => self.state = PublicationState::Open(Box::new(publication)),
                Err(error) => {
                    let (cause, retry_at) = (error.to_string(), now.mono + RETRY_INTERVAL);
                    self.state = PublicationState::Failed { cause, retry_at };
                }
            },
            PublicationState::Failed { retry_at, .. } if *retry_at <= now.mono => {
                let stream_id = ingress.stream_id;
                let pending = handle.add_exclusive_publication(&self.channel, stream_id);
                self.state = PublicationState::Pending(pending);
            }
            PublicationState::Open(_) | PublicationState::Failed { .. } => return false,
        }
        true
    }

    /// Replaces the route by one to `member`, unless it has that endpoint already.
    pub(crate) fn redirect(&mut self, ingress: &Ingress, handle: &Handle, member: &MemberEndpoint) {
        if self.endpoint != member.endpoint {
            *self = ingress.route(handle, Some(member));
        }
    }

    /// The publication, if the member or the leader at the end of the route is connected to it.
    pub(crate) fn connected_publication(&mut self) -> Option<&mut ExclusivePublication> {
        match &mut self.state {
            PublicationState::Open(publication) if publication.is_connected() => Some(publication),
            PublicationState::Open(_)
            | PublicationState::Pending(_)
            | PublicationState::Failed { .. } => None,
        }
    }

    /// The publication, if the driver has created it.
    pub(crate) fn into_publication(self) -> Option<ExclusivePublication> {
        match self.state {
            PublicationState::Open(publication) => Some(*publication),
            PublicationState::Pending(_) | PublicationState::Failed { .. } => None,
        }
    }

    /// When to repeat the request for the publication; [`Nanos::MAX`] if it has not failed.
    pub(crate) fn next_deadline(&self) -> Nanos {
        match self.state {
            PublicationState::Failed { retry_at, .. } => retry_at,
            PublicationState::Pending(_) | PublicationState::Open(_) => Nanos::MAX,
        }
    }

    /// Endpoint and state of the route, for error messages.
    pub(crate) fn describe(&self) -> String {
        let target = match self.member_id {
            -1 => self.channel.clone(),
            id => format!("{id}={}", self.endpoint),
        };
        match &self.state {
            PublicationState::Pending(_) => format!("{target} (no answer from the driver yet)"),
            PublicationState::Open(publication) if publication.is_connected() => {
                format!("{target} (connected)")
            }
            PublicationState::Open(_) => format!("{target} (not connected)"),
            PublicationState::Failed { cause, .. } => format!("{target} ({cause})"),
        }
    }
}

/// All routes with their states, for error messages.
pub(crate) fn describe_routes(routes: &[Route]) -> String {
    let texts: Vec<String> = routes.iter().map(Route::describe).collect();
    if texts.is_empty() { "nothing".to_string() } else { texts.join(", ") }
}
