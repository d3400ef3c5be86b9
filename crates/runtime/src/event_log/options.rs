//! The options that choose which events are logged. Aeron's logging agent has the same options.
//! Each *part* (driver, archive or cluster) has its own options.

use std::path::PathBuf;

use super::codes::{ARCHIVE, BY_PART, CLUSTER, DRIVER, EventCode, driver};
use crate::config::Setting;

/// The value of an option that lists events of one part: `all`, `admin`, or names or numbers of
/// events separated by commas. The words are case-insensitive. The option of the driver also
/// accepts a mask such as `0x3`. `admin` means all events except those that occur for each frame.
/// The names of such per-frame events are accepted, but the events are never logged: see
/// [`EventOptions::unavailable`]. As in Aeron, other words have no effect: see
/// [`EventOptions::unknown`].
///
/// `PART` is [`DRIVER`], [`ARCHIVE`] or [`CLUSTER`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventSet<const PART: usize> {
    /// Bit N is set if the set contains the event with the number N.
    bits: u64,
    /// The words that name no event.
    unknown: Vec<String>,
}

crate::config! {
    /// Which events a program logs, and where. See docs/operating/logs.md, "Event logs".
    pub struct EventOptions {
        /// Events of the media driver to log: all, admin, or names of events separated by commas.
        /// If no option chooses events, the signal SIGUSR1 switches on the admin events.
        driver: EventSet<DRIVER> = EventSet::default(), "aeron.event.log";
        /// Events of the media driver not to log.
        driver_disabled: EventSet<DRIVER> = EventSet::default(), "aeron.event.log.disable";
        /// Events of the archive to log: see aeron.event.log.
        archive: EventSet<ARCHIVE> = EventSet::default(), "aeron.event.archive.log";
        /// Events of the archive not to log.
        archive_disabled: EventSet<ARCHIVE> = EventSet::default(),
            "aeron.event.archive.log.disable";
        /// Events of the consensus module to log: see aeron.event.log.
        cluster: EventSet<CLUSTER> = EventSet::default(), "aeron.event.cluster.log";
        /// Events of the consensus module not to log.
        cluster_disabled: EventSet<CLUSTER> = EventSet::default(),
            "aeron.event.cluster.log.disable";
        /// File to which the events are appended. Without it they go to standard output.
        file: Option<PathBuf> = None, "aeron.event.log.filename";
    }
}

/// The events that a log includes: one set each for the driver, the archive and the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Events([u64; 3]);

impl Events {
    /// Whether no event is included.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == Self([0; 3])
    }

    pub(super) const fn contains(self, code: EventCode) -> bool {
        self.0[code.part()] & bit(code) != 0
    }
}

impl EventOptions {
    /// The events that the options choose. If there are any, the log is on from the start.
    #[must_use]
    pub fn chosen(&self) -> Events {
        self.without_disabled([self.driver.bits, self.archive.bits, self.cluster.bits])
    }

    /// The events to log once an operator switches the log on: the chosen ones. If none were
    /// chosen, each part logs the events that the word `admin` stands for.
    #[must_use]
    pub fn on_demand(&self) -> Events {
        let chosen = self.chosen();
        if !chosen.is_empty() {
            return chosen;
        }
        self.without_disabled([DRIVER, ARCHIVE, CLUSTER].map(bits_of_admin))
    }

    fn without_disabled(&self, [driver, archive, cluster]: [u64; 3]) -> Events {
        Events([
            driver & !self.driver_disabled.bits,
            archive & !self.archive_disabled.bits,
            cluster & !self.cluster_disabled.bits,
        ])
    }

    /// The names of the per-frame events that the user has listed. Such events are never logged.
    /// Empty if the user has chosen `all`.
    #[must_use]
    pub fn unavailable(&self) -> Vec<&'static str> {
        let is_listed = |code: &EventCode| self.driver.bits & bit(*code) != 0;
        let is_all = self.driver.bits == bits_of(driver::ALL);
        let listed = driver::OF_FRAMES.into_iter().filter(|code| !is_all && is_listed(code));
        listed.map(EventCode::name).collect()
    }

    /// The words in these options that name no event of their part.
    #[must_use]
    pub fn unknown(&self) -> Vec<&str> {
        let Self { driver, driver_disabled, archive, archive_disabled, .. } = self;
        let Self { cluster, cluster_disabled, .. } = self;
        let lists = [
            &driver.unknown,
            &driver_disabled.unknown,
            &archive.unknown,
            &archive_disabled.unknown,
            &cluster.unknown,
            &cluster_disabled.unknown,
        ];
        lists.into_iter().flatten().map(String::as_str).collect()
    }
}

const fn bit(code: EventCode) -> u64 {
    1 << code.number()
}

fn bits_of(codes: &[EventCode]) -> u64 {
    codes.iter().fold(0, |bits, code| bits | bit(*code))
}

/// The events of the word `admin`.
fn bits_of_admin(part: usize) -> u64 {
    let all = bits_of(BY_PART[part]);
    if part == DRIVER { all & !bits_of(&driver::OF_FRAMES) } else { all }
}

/// The groups of events that a mask such as `0x3` can select, as in Aeron's C driver. Each entry
/// has the group's bits in the mask, and the common prefix of its event names.
const GROUPS: [(u64, &str); 5] = [
    (0x1, "CMD_IN_"),
    (0x2, "CMD_OUT_"),
    (0x4, "FRAME_IN"),
    (0x18, "FRAME_OUT"),
    (0x80, "UNTETHERED_"),
];

/// The driver's events that a mask stands for. A mask of `0xffff` or more stands for all events.
fn bits_of_mask(mask: u64) -> u64 {
    let is_included = |code: &&EventCode| {
        let mut prefixes = GROUPS.iter().filter(|group| mask & group.0 != 0).map(|group| group.1);
        mask >= 0xffff || prefixes.any(|prefix| code.name().starts_with(prefix))
    };
    driver::ALL.iter().filter(is_included).fold(0, |bits, code| bits | bit(*code))
}

/// The events that a word in an option stands for.
fn bits_of_word(part: usize, word: &str) -> Option<u64> {
    if word.eq_ignore_ascii_case("all") {
        return Some(bits_of(BY_PART[part]));
    }
    if word.eq_ignore_ascii_case("admin") {
        return Some(bits_of_admin(part));
    }
    if part == DRIVER
        && let Some(mask) = word.strip_prefix("0x")
    {
        return u64::from_str_radix(mask, 16).ok().map(bits_of_mask);
    }
    // Aeron accepts this former name too.
    if part == DRIVER && word.eq_ignore_ascii_case("SEND_NAK_MESSAGE") {
        return Some(bit(driver::NAK_SENT));
    }
    let number = word.parse().ok();
    let is_match =
        |code: &&EventCode| code.name().eq_ignore_ascii_case(word) || number == Some(code.number());
    BY_PART[part].iter().find(is_match).map(|code| bit(*code))
}

impl<const PART: usize> EventSet<PART> {
    /// The set of these events. They must belong to the part.
    #[must_use]
    pub fn of(codes: &[EventCode]) -> Self {
        Self { bits: bits_of(codes), unknown: Vec::new() }
    }
}

impl<const PART: usize> Setting for EventSet<PART> {
    fn parse(text: &str) -> Result<Self, String> {
        let mut set = Self::default();
        for word in text.split(',').map(str::trim).filter(|word| !word.is_empty()) {
            match bits_of_word(PART, word) {
                Some(bits) => set.bits |= bits,
                None => set.unknown.push(word.to_string()),
            }
        }
        Ok(set)
    }

    fn show(&self) -> String {
        let known = match self.bits {
            bits if bits == bits_of(BY_PART[PART]) => vec!["all"],
            bits if bits == bits_of_admin(PART) => vec!["admin"],
            bits => {
                let included = BY_PART[PART].iter().filter(|code| bits & bit(**code) != 0);
                included.map(|code| code.name()).collect()
            }
        };
        let unknown = self.unknown.iter().map(String::as_str);
        known.into_iter().chain(unknown).collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::super::codes::{archive, cluster};
    use super::*;

    fn options(given: &[(&str, &str)]) -> EventOptions {
        let mut options = EventOptions::default();
        for (name, text) in given {
            options.set(name, text).unwrap();
        }
        options
    }

    #[test]
    fn each_number_is_unique_and_fits_into_a_set() {
        for codes in BY_PART {
            assert!(codes.is_sorted_by(|left, right| left.number() < right.number()));
            assert!(codes.iter().all(|code| code.number() < u64::BITS));
        }
    }

    #[test]
    fn events_are_chosen_by_name_number_or_group_in_upper_or_lower_case() {
        let given = [("aeron.event.log", "cmd_in_add_counter, CMD_OUT_ERROR,3")];
        let chosen = options(&given).chosen();
        let expected =
            [driver::CMD_IN_ADD_COUNTER, driver::CMD_OUT_ERROR, driver::CMD_IN_ADD_PUBLICATION];
        for code in driver::ALL {
            assert_eq!(chosen.contains(*code), expected.contains(code), "{}", code.name());
        }
        // This event of the archive also has the number 3.
        assert!(!chosen.contains(archive::CMD_IN_START_RECORDING));
        let all = options(&[("aeron.event.log", "All"), ("aeron.event.log.disable", "FRAME_IN")]);
        assert!(!all.chosen().contains(driver::FRAME_IN));
        assert!(all.chosen().contains(driver::FRAME_OUT));
        let admin = options(&[("aeron.event.log", "ADMIN")]).chosen();
        assert!(!admin.contains(driver::FRAME_OUT) && admin.contains(driver::CMD_OUT_ERROR));
    }

    #[test]
    fn the_driver_accepts_the_masks_of_the_c_driver() {
        let parse = |text| EventSet::<DRIVER>::parse(text).map(|set| set.show());
        assert_eq!(parse("0xffff"), Ok("all".to_string()));
        assert_eq!(parse("0x4"), Ok("FRAME_IN".to_string()));
        assert!(parse("0x1").unwrap().starts_with("CMD_IN_ADD_PUBLICATION,"));
    }

    #[test]
    fn unknown_events_are_reported_and_have_no_effect() {
        let given = [("aeron.event.cluster.log", "VOTE,FRAME_IN"), ("aeron.event.log", "0xyz")];
        let options = options(&given);
        assert_eq!(options.unknown(), ["0xyz", "FRAME_IN"]);
        let chosen =
            EventOptions { cluster: EventSet::of(&[cluster::VOTE]), ..EventOptions::default() };
        assert_eq!(options.chosen(), chosen.chosen());
    }

    #[test]
    fn parsing_and_formatting_a_value_returns_the_same_text() {
        for text in ["", "all", "admin", "FRAME_IN,CMD_OUT_ERROR", "FRAME_IN,x"] {
            assert_eq!(EventSet::<DRIVER>::parse(text).unwrap().show(), text);
        }
    }

    #[test]
    fn admin_events_of_all_parts_are_logged_on_demand_if_no_events_are_chosen() {
        let none = options(&[("aeron.event.cluster.log.disable", "VOTE")]);
        assert!(none.chosen().is_empty());
        let events = none.on_demand();
        assert!(events.contains(driver::CMD_OUT_ERROR) && events.contains(archive::CMD_IN_REPLAY));
        assert!(events.contains(cluster::ROLE_CHANGE) && !events.contains(cluster::VOTE));
        let chosen = options(&[("aeron.event.cluster.log", "VOTE")]);
        assert_eq!(chosen.on_demand(), chosen.chosen());
    }

    #[test]
    fn per_frame_events_are_reported_as_unavailable_only_if_listed_by_name() {
        let unavailable = |text| options(&[("aeron.event.log", text)]).unavailable();
        assert_eq!(unavailable("FRAME_IN,admin,send_nak_message"), ["FRAME_IN", "NAK_SENT"]);
        assert!(unavailable("all").is_empty() && unavailable("admin").is_empty());
    }
}
