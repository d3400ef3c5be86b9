//! [`OperatorClient`]: the streams between an operator and the members.

use client::{AddError, ExclusivePublication, FragmentAssembler, Handle, Resource, Subscription};
use wire::cluster::operator::{Command, OperatorRequest, OperatorResponse, STREAM};
use wire::cluster::query::encode_into;
use wire::message::Message as _;

use crate::greeting::response_channel;

/// Sends each request once, and never blocks. The driver must have an operator's key.
pub struct OperatorClient {
    handle: Handle,
    /// What follows the endpoint in each channel.
    parameters: String,
    requests: Vec<Resource<ExclusivePublication>>,
    responses: Resource<Subscription>,
    assembler: FragmentAssembler,
    last_id: i64,
}

impl OperatorClient {
    /// `members` are consensus endpoints. The answers arrive at the endpoint `local`.
    #[must_use]
    pub fn new(handle: &Handle, members: &[String], local: &str) -> Self {
        let parameters = format!("term-length=256k|greet={}", client::random_id(handle));
        let channel = format!("aeron:udp?endpoint={local}|{parameters}");
        let mut client = Self {
            handle: handle.clone(),
            parameters,
            requests: Vec::new(),
            responses: Resource::Requested(handle.add_subscription(&channel, STREAM)),
            assembler: FragmentAssembler::new(),
            last_id: 0,
        };
        members.iter().for_each(|endpoint| client.add(endpoint));
        client
    }

    /// Connects to a further member, which gets the next index.
    pub fn add(&mut self, endpoint: &str) {
        let channel = format!("aeron:udp?endpoint={endpoint}|{}", self.parameters);
        let pending = self.handle.add_exclusive_publication(&channel, STREAM);
        self.requests.push(Resource::Requested(pending));
    }

    /// Returns the id of the request, or `None` while the member with this index is not connected.
    ///
    /// # Errors
    /// The driver has refused a stream, as for a name without an address.
    pub fn send(
        &mut self,
        index: usize,
        command: Command,
        member_id: i32,
    ) -> Result<Option<i64>, AddError> {
        let requests = self.requests[index].poll()?.filter(|it| it.is_connected());
        let Some((requests, responses)) = requests.zip(self.responses.poll()?) else {
            return Ok(None);
        };
        let Some(channel) = responses.resolved_channel().map(response_channel) else {
            return Ok(None);
        };
        self.last_id += 1;
        let (request_id, response_channel) = (self.last_id, channel.as_bytes());
        let mut bytes = Vec::new();
        encode_into(
            &OperatorRequest { request_id, command, member_id, response_channel },
            &mut bytes,
        );
        Ok(requests.offer(&bytes).ok().map(|_| request_id))
    }

    /// Whether the member with this index still receives.
    pub fn is_connected(&mut self, index: usize) -> bool {
        self.requests[index].poll().is_ok_and(|it| it.is_some_and(|it| it.is_connected()))
    }

    /// Passes on the responses that have arrived. Returns the number of fragments.
    pub fn poll(&mut self, mut on_response: impl FnMut(OperatorResponse<'_>)) -> usize {
        let Ok(Some(responses)) = self.responses.poll() else { return 0 };
        responses.poll(64, |fragment| {
            self.assembler.on_fragment(fragment, |message| {
                OperatorResponse::decode(message.payload()).into_iter().for_each(&mut on_response);
            });
        })
    }
}
