//! The streams between a member and the other members, its clients and its services.

pub mod authentication;
pub(crate) mod egress;
pub(crate) mod ingress;
pub mod peers;
pub(crate) mod room;
pub(crate) mod services;
pub(crate) mod session_counters;

/// Tells the sender of an image why it is refused, and drops what it has sent.
#[cold]
fn reject(image: &mut client::Image, reason: &str) {
    // If the driver does not get the request, the next such message causes another one.
    let _ = image.reject(reason);
    image.poll(usize::MAX, |_| {});
}
