//! Connects the channels with `greet` and `reply-to` to the [relay](crate::relay).

use std::sync::Arc;

use runtime::Now;
use runtime::network::{Socket, SocketOptions};

use super::Conductor;
use super::subscriptions::Origin;
use crate::messages::ReceiverCommand;
use crate::refusal::Refusal;
use crate::relay::socket::ReplySocket;

impl Conductor {
    /// Lets the subscriptions with `greet=number` greet the endpoints of these publications, as far
    /// as they have this number too.
    pub(super) fn greet(&mut self, number: i64, publications: impl std::ops::RangeBounds<i64>) {
        let greeters = self.subscriptions.values().filter_map(|record| match record.origin {
            Origin::Network(id) if record.parameters.greet == Some(number) => Some(id),
            _ => None,
        });
        let greeters: Vec<_> = greeters.collect();
        for (_, record) in self.publications.range(publications) {
            let to = record.network().and_then(|network| network.destination);
            if let Some(to) = to.filter(|_| record.settings.parameters.greet == Some(number)) {
                for &endpoint in &greeters {
                    self.to_receiver.push(ReceiverCommand::Greet { endpoint, number, to });
                }
            }
        }
    }

    /// Binds the socket of a send endpoint, which is about to get the next id.
    pub(super) fn bind_replying(
        &mut self,
        mut options: SocketOptions,
        reply_to: Option<i64>,
        now: Now,
    ) -> Result<Box<dyn Socket>, Refusal> {
        let (Some(number), Some(peer)) = (reply_to, options.connect) else {
            return self.bind(&options, now);
        };
        // This host may have no route to the address of a receiver behind NAT.
        options.connect = None;
        let (direct, ids) = ((self.bind(&options, now)?, peer), (number, self.endpoint_count + 1));
        Ok(Box::new(ReplySocket::new(direct, ids, Arc::clone(&self.relay))))
    }
}
