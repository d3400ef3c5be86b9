//! Decides at which endpoint a client looks for a member of its list, whose machine may have been
//! replaced.

use crate::endpoints::MemberEndpoint;

pub(super) struct Location {
    listed: String,
    /// What the cluster calls the member at that endpoint, as far as the client knows. A list may
    /// have other names, and ids that only count its entries.
    known_as: MemberEndpoint,
    /// The last other endpoint that was announced for the member.
    moved_to: Option<String>,
}

impl Location {
    pub(super) fn new(listed: MemberEndpoint) -> Self {
        Self { listed: listed.endpoint.clone(), known_as: listed, moved_to: None }
    }

    /// The member at `reached` has said who it is.
    pub(super) fn identify(&mut self, reached: &str, member: MemberEndpoint) {
        if reached == self.listed {
            self.moved_to.take_if(|endpoint| *endpoint == member.endpoint);
            self.known_as = member;
        }
    }

    /// Returns whether `announced` has a new endpoint for the member.
    pub(super) fn follow(&mut self, announced: &[MemberEndpoint]) -> bool {
        let MemberEndpoint { member_id, endpoint } = &self.known_as;
        // Multicast and IPC have no endpoints.
        if self.listed.is_empty() || announced.iter().any(|it| it.endpoint == *endpoint) {
            return false;
        }
        let member = announced.iter().find(|it| it.member_id == *member_id);
        let news = member.filter(|it| self.moved_to.as_ref() != Some(&it.endpoint));
        news.inspect(|it| self.moved_to = Some(it.endpoint.clone())).is_some()
    }

    /// Whether the cluster has announced its members, and this one is not among them.
    pub(super) fn is_absent_from(&self, announced: &[MemberEndpoint]) -> bool {
        !self.listed.is_empty() && !announced.is_empty() && !announced.iter().any(|it| self.is(it))
    }

    pub(super) fn is(&self, member: &MemberEndpoint) -> bool {
        member.member_id == self.known_as.member_id || member.endpoint == self.known_as.endpoint
    }

    /// The endpoint to try after `failed`. The listed one stays in turn, because an announcement
    /// may be outdated, or have a name that this host cannot resolve.
    pub(super) fn after(&self, failed: &str) -> &str {
        self.moved_to.as_ref().filter(|it| *it != failed).unwrap_or(&self.listed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::parse_endpoints;

    fn list(text: &str) -> Vec<MemberEndpoint> {
        parse_endpoints(text).unwrap()
    }

    #[test]
    fn a_member_that_is_listed_under_another_id_and_name_is_followed_only_once_it_moves() {
        let mut location = Location::new(list("0=public:1").remove(0));
        location.identify("public:1", list("1=b:1").remove(0));
        assert!(!location.follow(&list("0=new:1,1=b:1")));
        assert_eq!(location.after("public:1"), "public:1");
        assert_eq!([(); 2].map(|()| location.follow(&list("0=a:1,1=c:1"))), [true, false]);
        assert_eq!([location.after("public:1"), location.after("c:1")], ["c:1", "public:1"]);
    }
}
