//! The list of member endpoints: `id=host:port,id=host:port`.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// The ingress endpoint of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberEndpoint {
    /// Id of the member.
    pub(crate) member_id: i32,
    /// Address of the member, as `host:port`.
    pub(crate) endpoint: String,
}

/// Why a list of endpoints is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{part:?} is not of the form id=host:port")]
pub struct EndpointsError {
    /// The invalid part.
    pub part: String,
}

/// Reads the endpoints of members, in the order given. Skips empty parts of the list.
///
/// # Errors
/// A part has no valid id, no endpoint, or an endpoint with `|`. Host and port are checked only by
/// the driver.
pub(crate) fn parse_endpoints(text: &str) -> Result<Vec<MemberEndpoint>, EndpointsError> {
    text.split(',').filter(|part| !part.is_empty()).map(parse_one).collect()
}

fn parse_one(part: &str) -> Result<MemberEndpoint, EndpointsError> {
    let invalid = || EndpointsError { part: part.to_string() };
    let (id, endpoint) = part.split_once('=').ok_or_else(invalid)?;
    let member_id = id.trim().parse().map_err(|_| invalid())?;
    let endpoint = endpoint.trim();
    // The endpoint becomes a parameter of a channel, in which `|` separates parameters.
    if endpoint.is_empty() || endpoint.contains('|') {
        return Err(invalid());
    }
    Ok(MemberEndpoint { member_id, endpoint: endpoint.to_string() })
}

/// The ingress endpoints that the cluster has announced last. Clones share them, so that sessions
/// and queries learn from each other.
///
/// They supplement the configured endpoints, and never replace them: the client may be unable to
/// reach a member by the name that the other members use.
#[derive(Clone, Debug, Default)]
pub struct AnnouncedEndpoints {
    members: Arc<Mutex<Arc<[MemberEndpoint]>>>,
    first_count: Arc<OnceLock<usize>>,
}

impl AnnouncedEndpoints {
    /// Returns the first endpoint of the list. Ignores a list that is empty or invalid.
    pub(crate) fn learn(&self, list: &[u8]) -> Option<MemberEndpoint> {
        let members = parse_endpoints(str::from_utf8(list).ok()?).ok()?;
        let first = members.first()?.clone();
        self.note_count(members.len());
        *self.members.lock().unwrap_or_else(PoisonError::into_inner) = members.into();
        Some(first)
    }

    /// A session learns the number of members before any list, and the first query may come later.
    pub(crate) fn note_count(&self, count: usize) {
        self.first_count.get_or_init(|| count);
    }

    /// How many members the cluster had when this client first reached it.
    pub(crate) fn first_count(&self) -> usize {
        self.first_count.get().copied().unwrap_or(usize::MAX)
    }

    pub(crate) fn members(&self) -> Arc<[MemberEndpoint]> {
        Arc::clone(&self.members.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_keep_their_order_and_an_invalid_one_is_reported() {
        let members = parse_endpoints("0=localhost:9002, 2=[::1]:9202").unwrap();
        let names: Vec<_> = members.iter().map(|it| (it.member_id, it.endpoint.as_str())).collect();
        assert_eq!(names, [(0, "localhost:9002"), (2, "[::1]:9202")]);
        assert_eq!(parse_endpoints("").unwrap(), []);
        for part in ["localhost:9002", "x=h:1", "1=", "1=h:1|mtu=8k"] {
            let error = parse_endpoints(&format!("0=h:1,{part}")).unwrap_err();
            assert_eq!(error.part, part);
        }
    }
}
