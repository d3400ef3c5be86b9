//! Tells an operator what the newest format waits for.

use consensus::MemberId;
use consensus::fingerprints::Awaited;
use wire::cluster::rules::FORMAT;

/// The value of the counter [`AWAITED`](super::AWAITED).
pub(super) const fn code_of(awaited: Awaited) -> i64 {
    let (kind, MemberId(member)) = match awaited {
        Awaited::Time => (1, MemberId(0)),
        Awaited::Hold(member) => (2, member),
        Awaited::Member(member) => (3, member),
        Awaited::OlderCopy(member) => (4, member),
    };
    (member as i64) << 8 | kind
}

/// Explains the counters [`AWAITED`](super::AWAITED) and
/// [`AWAITED_SECONDS`](super::AWAITED_SECONDS); `None` if nothing is awaited.
#[must_use]
pub fn awaited_text(code: i64, seconds: i64) -> Option<String> {
    let id = (code >> 8) as i32;
    let of_member = [Awaited::Hold, Awaited::Member, Awaited::OlderCopy].map(|it| it(MemberId(id)));
    let time = match seconds {
        ..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds.saturating_add(1_800) / 3_600),
    };
    let text = match of_member.into_iter().chain([Awaited::Time]).find(|it| code_of(*it) == code)? {
        Awaited::Time => format!("follows by itself in {time}, or with `coracle activate`"),
        Awaited::Hold(_) => format!("is held back by `hold_format` on member {id}"),
        Awaited::Member(_) => {
            format!("waits for member {id}, which is down, or runs Aeron or an earlier Coracle")
        }
        Awaited::OlderCopy(_) => format!(
            "follows in {time}, unless an older backup or standby asks again: upgrade the one that \
             has asked member {id}"
        ),
    };
    Some(format!("format {FORMAT} {text}"))
}
