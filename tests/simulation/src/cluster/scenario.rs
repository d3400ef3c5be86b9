//! Scenarios: the settings of a cluster and the schedule of its faults. They can be written and
//! read as text.
//!
//! Removing faults from a scenario does not change the remaining ones: the random choices of each
//! fault depend only on the seed and the number of the fault.
//!
//! User events are events that occur in normal operation, such as the restart of a client. They are
//! scheduled like faults. docs/internals/simulation.md describes them, the faults and the text
//! format.

use std::fmt;
use std::str::{FromStr, SplitWhitespace};

use archive::config::SyncLevel;
use cluster::retention::config::SnapshotConfig;
use runtime::Nanos;
use runtime::point::Point;
use runtime::random::Rng;

use super::backup::BackupKind;
use super::earlier_members::EarlierMembers;
use super::encryption::Wire;
use super::lasting_faults;
use super::pace::Pace;
use super::plan::{FaultKind, Plan, RECEIVER_WINDOWS, draw_index};
use super::retention;

/// Time until which faults are injected, in milliseconds.
const FAULTS_END_MS: u64 = 40_000;
/// Earliest time of the first fault, in milliseconds.
const FIRST_FAULT_MS: u64 = 2_000;

/// A scheduled fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultEvent {
    /// Virtual time in milliseconds since the start of the run.
    pub(super) at: u64,
    pub(super) kind: FaultKind,
    /// Seeds the random choices of this fault, together with the seed of the run.
    pub(super) number: u64,
}

/// Settings and schedule of one run.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// The seed from which all random choices are derived.
    pub seed: u64,
    pub(super) plan: Plan,
    pub(super) fault_events: Vec<FaultEvent>,
    /// When faults end, in milliseconds.
    pub(super) end: u64,
    /// Lasting faults, and the events that occur while they last. Their times count from the
    /// cluster's recovery from all other faults.
    pub(super) lasting_events: Vec<FaultEvent>,
    /// The id of an invariant. The run goes on after violations of the others, where it can.
    pub only_invariant: Option<String>,
}

/// A line that is not valid in a scenario.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {text:?} is not a valid setting or fault: see docs/internals/simulation.md")]
pub struct ScenarioError {
    line: usize,
    text: String,
}

impl Scenario {
    /// The scenario of a seed: settings, faults and user events.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        Self::draw_with(seed, &[])
    }

    /// The scenario of a seed. Each kind of user event that `requested` lists is always scheduled.
    /// Any other kind is scheduled in a third of the runs. If `requested` lists lasting faults, the
    /// scenario has one of them.
    #[must_use]
    pub fn draw_with(seed: u64, requested: &[FaultKind]) -> Self {
        let mut scenario = Self::draw_passing_faults(seed, requested);
        scenario.plan.draw_features(&mut Rng::new(seed, "features"));
        scenario.plan.has_queries |=
            [FaultKind::DeposeLeader, FaultKind::SlowQuery].iter().any(|it| requested.contains(it));
        let plan = &mut scenario.plan;
        plan.wire = requested.contains(&FaultKind::ChangeKeys).then_some(Wire::Keys).or(plan.wire);
        // Flipped bits do no harm to sealed datagrams, so all checks apply.
        plan.is_hostile &= !plan.requires_encryption();
        let has_keys = plan.wire == Some(Wire::Keys);
        scenario.fault_events.retain(|event| has_keys || event.kind != FaultKind::ChangeKeys);
        scenario.draw_connections(requested);
        scenario.plan.draw_pace_and_crowd(&mut Rng::new(seed, "pace"));
        scenario.draw_shop(requested);
        scenario.draw_threats(requested);
        lasting_faults::schedule(&mut scenario, requested);
        scenario
    }

    /// Adds the shop and its events to half of the scenarios. Unless `requested` lists such events,
    /// there is at least one kind of careless release.
    fn draw_shop(&mut self, requested: &[FaultKind]) {
        let mut rng = Rng::new(self.seed, "shop");
        let is_drawn = rng.chance(0.5) && !requested.contains(&FaultKind::SwitchRules);
        let is_requested = FaultKind::SHOP_EVENTS.iter().any(|kind| requested.contains(kind));
        self.plan.has_shop = is_drawn || is_requested;
        if !self.plan.has_shop {
            self.plan.has_old_format = rng.chance(0.4);
            self.plan.earlier = EarlierMembers::draw(&self.plan, requested, &mut rng);
            if self.plan.has_old_format && rng.chance(0.5) {
                // The leader then activates the newest format by itself, among the faults.
                self.plan.properties.push(("coracle.cluster.activation.delay".into(), "5s".into()));
            }
            return;
        }
        // The main service must not have rules too, because a node has at most one typed service.
        self.fault_events.retain(|event| event.kind != FaultKind::SwitchRules);
        let careless = FaultKind::SHOP_EVENTS[draw_index(&mut rng, 4)];
        for &kind in FaultKind::SHOP_EVENTS {
            let is_due = if is_requested { requested.contains(&kind) } else { kind == careless };
            self.fault_events.extend(draw_events(self.seed, kind, is_due));
        }
        self.fault_events.sort_by_key(|event| event.at);
    }

    /// Adds the events of [`FaultKind::THREATS`]. A requested kind gets the settings that it needs.
    fn draw_threats(&mut self, requested: &[FaultKind]) {
        use FaultKind::{DisksInTurn, ForeignFeed, LongOutage, StepClock};
        for &kind in FaultKind::THREATS {
            let is_requested = requested.contains(&kind);
            match kind {
                _ if !is_requested => {}
                StepClock | LongOutage => self.plan.has_idempotency_keys = true,
                DisksInTurn | ForeignFeed => self.plan.has_feed = true,
                _ => (self.plan.sync, self.plan.checksums) = (SyncLevel::Data, true),
            }
            self.fault_events.extend(draw_events(self.seed, kind, is_requested));
        }
        self.fault_events.sort_by_key(|event| event.at);
    }

    /// This scenario with only its lasting faults.
    #[must_use]
    pub fn with_only_lasting_faults(mut self) -> Self {
        self.fault_events.clear();
        (self.plan.listed_member_count, self.plan.kills_voters) = (None, false);
        Self { end: FIRST_FAULT_MS, ..self }
    }

    /// This scenario with only the passing faults of its first seconds. Later events of the
    /// `requested` kinds move into that time.
    #[must_use]
    pub fn shortened(mut self, seconds: u16, requested: &[FaultKind]) -> Self {
        let span = 1_000 * u64::from(seconds.max(1));
        for event in self.fault_events.iter_mut().filter(|it| requested.contains(&it.kind)) {
            event.at = FIRST_FAULT_MS + event.at.saturating_sub(FIRST_FAULT_MS) % span;
        }
        self.end = self.end.min(FIRST_FAULT_MS + span);
        self.fault_events.sort_by_key(|event| event.at);
        self.fault_events.retain(|event| event.at < self.end);
        Self { lasting_events: Vec::new(), ..self }
    }

    /// This scenario with frequent snapshots by a follower, and a purge after each.
    #[must_use]
    pub fn with_purges(mut self) -> Self {
        (self.plan.snapshots, self.plan.joins) = (retention::with_frequent_purges(), true);
        self
    }

    /// The same scenario with a feed and its consumers.
    #[must_use]
    pub const fn with_feed(mut self) -> Self {
        self.plan.has_feed = true;
        self
    }

    /// Draws settings, user events, and the faults that end.
    fn draw_passing_faults(seed: u64, requested: &[FaultKind]) -> Self {
        let mut scenario = Self::draw_settings_and_faults(seed);
        scenario.plan.snapshots = retention::draw(seed);
        scenario.plan.joins = scenario.plan.snapshots.keep > 0;
        for kind in FaultKind::USER_EVENTS {
            scenario.fault_events.extend(draw_events(seed, *kind, requested.contains(kind)));
        }
        scenario.fault_events.sort_by_key(|event| event.at);
        if scenario.fault_events.iter().any(|it| it.kind == FaultKind::MessageLengths) {
            let mut rng = Rng::new(seed, "receiver window");
            scenario.plan.receiver_window = RECEIVER_WINDOWS[draw_index(&mut rng, 2)];
        }
        if scenario.fault_events.iter().any(|it| it.kind == FaultKind::ChangeMembers) {
            // The initial member list names one member, all members but two, or all members. The
            // list is never empty, because a drawn plan has 3 or 5 members.
            let mut rng = Rng::new(seed, "listed");
            let listed =
                [1, scenario.plan.members - 2, scenario.plan.members][draw_index(&mut rng, 3)];
            scenario.plan.listed_member_count = Some(listed);
        }
        scenario
    }

    /// Draws settings and faults, without user events.
    fn draw_settings_and_faults(seed: u64) -> Self {
        let mut rng = Rng::new(seed, "plan");
        let plan = Plan::draw(&mut rng);
        let kinds = plan.draw_fault_kinds(&mut rng);
        let pause = 200 + rng.below(2_500);
        let mut events = Vec::new();
        let mut at = FIRST_FAULT_MS;
        while at < FAULTS_END_MS && !kinds.is_empty() {
            let number = events.len() as u64;
            let heals_links = rng.chance(0.25);
            let kind = kinds[draw_index(&mut rng, kinds.len())];
            let kind = if heals_links { FaultKind::HealLinks } else { kind };
            events.push(FaultEvent { at, kind, number });
            at += 20 + rng.below(2 * pause);
        }
        Self {
            seed,
            plan,
            fault_events: events,
            end: FAULTS_END_MS,
            lasting_events: Vec::new(),
            only_invariant: None,
        }
    }

    /// The settings of a seed, with an empty schedule. No failpoint fires, no member is killed
    /// after a vote, the member list names all members, no datagram arrives with flipped bits, and
    /// members neither take snapshots by themselves nor purge.
    #[must_use]
    pub fn without_faults(seed: u64) -> Self {
        let mut scenario = Self::draw_passing_faults(seed, &[]);
        scenario.fault_events.clear();
        scenario.plan.kills_voters = false;
        scenario.plan.failpoints.clear();
        scenario.plan.listed_member_count = None;
        scenario.plan.is_hostile = false;
        (scenario.plan.snapshots, scenario.plan.joins) = (SnapshotConfig::default(), false);
        scenario
    }

    /// The random numbers for the choices of a fault.
    pub(super) fn rng(&self, event: FaultEvent) -> Rng {
        // The label seeds these choices. Rewording it would change the run of every seed.
        Rng::new(self.seed, &format!("strike {}", event.number))
    }

    /// When faults end.
    pub(super) fn faults_end(&self) -> Nanos {
        Nanos::from_millis(self.end.cast_signed())
    }

    /// The settings of a seed, with an empty schedule. Unlike [`Scenario::without_faults`], this
    /// resets only the options for snapshots and joins. The text of a scenario omits snapshot
    /// options that have their default values, so parsing must begin with the defaults.
    fn with_empty_schedule(seed: u64) -> Self {
        let mut scenario = Self::draw_passing_faults(seed, &[]);
        (scenario.plan.snapshots, scenario.plan.joins) = (SnapshotConfig::default(), false);
        Self { fault_events: Vec::new(), ..scenario }
    }

    /// Applies one line of the text of a scenario; `None` if it is not valid.
    pub(super) fn apply_line(&mut self, line: &str) -> Option<()> {
        let mut words = line.split_whitespace();
        let (name, value) = (words.next()?, words.next()?);
        let plan = &mut self.plan;
        match name {
            "seed" => *self = Self::with_empty_schedule(value.parse().ok()?),
            "members" => plan.members = value.parse().ok().filter(|it| [1, 3, 5].contains(it))?,
            "listed" if value == "all" => plan.listed_member_count = None,
            "listed" => plan.listed_member_count = Some(value.parse().ok().filter(|it| *it > 0)?),
            "client-hosts" => plan.client_hosts = value.parse().ok().filter(|it| *it > 0)?,
            "clients" => plan.clients = value.parse().ok().filter(|it| *it > 0)?,
            "rate" => plan.rate = value.parse().ok().filter(|it| *it > 0)?,
            "sync" => {
                plan.sync = match value {
                    "none" => SyncLevel::None,
                    "data" => SyncLevel::Data,
                    "all" => SyncLevel::All,
                    _ => return None,
                };
            }
            "joins" => plan.joins = parse_yes_no(value)?,
            "checksums" => plan.checksums = parse_yes_no(value)?,
            "tears" => plan.tears_blocks = parse_yes_no(value)?,
            "voters" => plan.kills_voters = parse_yes_no(value)?,
            "hostile" => plan.is_hostile = parse_yes_no(value)?,
            "services" => plan.services = value.parse().ok().filter(|it| [1, 2].contains(it))?,
            "log-channel-of" => {
                let member = value.parse().ok()?;
                plan.log_channel_overrides.push((member, words.next()?.to_string()));
            }
            "receiver-window" => plan.receiver_window = value.parse().ok()?,
            "snapshots" => plan.snapshot_interval_ms = value.parse().ok()?,
            "snapshot-option" => plan.snapshots.set(value, words.next()?).ok()?,
            "points" if value == "none" => plan.failpoints.clear(),
            "point" => {
                let name = words.collect::<Vec<_>>().join(" ");
                let point = Point::ALL.into_iter().find(|point| point.name() == name)?;
                plan.failpoints.push((point, value.parse().ok()?));
                return Some(());
            }
            "end" => self.end = value.parse().ok()?,
            "at" | "then" => {
                let kind = FaultKind::from_name(words.next()?)?;
                let number = words.next()?.parse().ok()?;
                let events =
                    if name == "at" { &mut self.fault_events } else { &mut self.lasting_events };
                events.push(FaultEvent { at: value.parse().ok()?, kind, number });
            }
            _ => apply_feature(plan, name, value, &mut words)?,
        }
        words.next().is_none().then_some(())
    }
}

/// Applies a setting of the features and options of the nodes; `None` if it is not valid.
fn apply_feature(
    plan: &mut Plan,
    name: &str,
    value: &str,
    words: &mut SplitWhitespace<'_>,
) -> Option<()> {
    match name {
        "names" => plan.has_names = parse_yes_no(value)?,
        "resizes" => plan.resizes = parse_yes_no(value)?,
        "secret" => plan.has_secret = parse_yes_no(value)?,
        "queries" => plan.has_queries = parse_yes_no(value)?,
        "idempotency-keys" => plan.has_idempotency_keys = parse_yes_no(value)?,
        "few-keys" => plan.keeps_few_keys = parse_yes_no(value)?,
        "feed" => plan.has_feed = parse_yes_no(value)?,
        "connections" => plan.has_connections = parse_yes_no(value)?,
        "nat" => plan.has_nat = parse_yes_no(value)?,
        "reports" => plan.has_reports = parse_yes_no(value)?,
        "batches" => plan.has_batches = parse_yes_no(value)?,
        "hashes" => plan.has_state_hashes = parse_yes_no(value)?,
        "old-format" => plan.has_old_format = parse_yes_no(value)?,
        "shop" => plan.has_shop = parse_yes_no(value)?,
        "pace" => plan.pace = Pace::from_name(value)?,
        "wire" => plan.wire = Some(Wire::from_name(value)?),
        "copy" => plan.backup = Some(BackupKind::from_name(value)?),
        "copy-period" => plan.has_backup_period = parse_yes_no(value)?,
        "threads" => plan.threads = Some(value.parse().ok()?),
        "service-process" => plan.has_service_process = parse_yes_no(value)?,
        "option" => plan.properties.push((value.to_string(), words.next()?.to_string())),
        "term-lengths" => {
            (plan.log_term_length, plan.term_length) =
                (value.parse().ok()?, words.next()?.parse().ok()?);
        }
        "earlier" => plan.earlier = EarlierMembers { count: value.parse().ok()? },
        "machine-of" => {
            let (member, host) = (value.parse().ok()?, words.next()?.parse().ok()?);
            plan.machines.insert(member, host);
            plan.machines.retain(|member, host| member != host);
        }
        _ => return None,
    }
    Some(())
}

/// Writes the settings that [`apply_feature`] reads.
fn write_features(plan: &Plan, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let switches = [
        ("names", plan.has_names),
        ("resizes", plan.resizes),
        ("secret", plan.has_secret),
        ("queries", plan.has_queries),
        ("feed", plan.has_feed),
        ("idempotency-keys", plan.has_idempotency_keys),
        ("few-keys", plan.keeps_few_keys),
        ("reports", plan.has_reports),
        ("batches", plan.has_batches),
        ("connections", plan.has_connections),
        ("nat", plan.has_nat),
        ("hashes", plan.has_state_hashes),
        ("old-format", plan.has_old_format),
        ("shop", plan.has_shop),
        ("copy-period", plan.has_backup_period),
        ("service-process", plan.has_service_process),
    ];
    switches.iter().filter(|it| it.1).try_for_each(|(name, _)| writeln!(f, "{name} yes"))?;
    writeln!(f, "pace {}", plan.pace.name())?;
    if let EarlierMembers { count: count @ 1.. } = plan.earlier {
        writeln!(f, "earlier {count}")?;
    }
    plan.wire.iter().try_for_each(|wire| writeln!(f, "wire {}", wire.name()))?;
    plan.backup.iter().try_for_each(|kind| writeln!(f, "copy {}", kind.name()))?;
    if let Some(threads) = plan.threads {
        writeln!(f, "threads {}", threads.word())?;
    }
    plan.properties.iter().try_for_each(|(name, text)| writeln!(f, "option {name} {text}"))?;
    plan.machines
        .iter()
        .try_for_each(|(member, host)| writeln!(f, "machine-of {member} {host}"))?;
    writeln!(f, "term-lengths {} {}", plan.log_term_length, plan.term_length)
}

impl fmt::Display for Scenario {
    /// Writes every setting and the schedule, so that the text is enough to repeat the run.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, plan, fault_events: events, end, lasting_events, .. } = self;
        let sync = match plan.sync {
            SyncLevel::None => "none",
            SyncLevel::Data => "data",
            SyncLevel::All => "all",
        };
        writeln!(f, "seed {seed}\nmembers {}\nclient-hosts {}", plan.members, plan.client_hosts)?;
        match plan.listed_member_count {
            Some(listed) => writeln!(f, "listed {listed}")?,
            None => writeln!(f, "listed all")?,
        }
        writeln!(f, "clients {}\nrate {}\nsync {sync}", plan.clients, plan.rate)?;
        let yes_no = |it: bool| if it { "yes" } else { "no" };
        writeln!(f, "checksums {}\ntears {}", yes_no(plan.checksums), yes_no(plan.tears_blocks))?;
        writeln!(f, "voters {}\nhostile {}", yes_no(plan.kills_voters), yes_no(plan.is_hostile))?;
        writeln!(f, "services {}\njoins {}", plan.services, yes_no(plan.joins))?;
        write_features(plan, f)?;
        for (member, channel) in &plan.log_channel_overrides {
            writeln!(f, "log-channel-of {member} {channel}")?;
        }
        writeln!(f, "receiver-window {}", plan.receiver_window)?;
        let defaults = SnapshotConfig::default().values();
        for (name, text) in plan.snapshots.values().iter().filter(|it| !defaults.contains(it)) {
            writeln!(f, "snapshot-option {name} {text}")?;
        }
        // When the text is read, `points none` removes the failpoints that the seed has drawn.
        writeln!(f, "snapshots {}\npoints none", plan.snapshot_interval_ms)?;
        for (point, chance) in &plan.failpoints {
            writeln!(f, "point {chance} {}", point.name())?;
        }
        writeln!(f, "end {end}")?;
        for FaultEvent { at, kind, number } in events {
            writeln!(f, "at {at} {} {number}", kind.name())?;
        }
        for FaultEvent { at, kind, number } in lasting_events {
            writeln!(f, "then {at} {} {number}", kind.name())?;
        }
        Ok(())
    }
}

impl FromStr for Scenario {
    type Err = ScenarioError;

    /// Reads the format that `Display` writes; ignores empty lines and lines that begin with `#`.
    fn from_str(text: &str) -> Result<Self, ScenarioError> {
        let mut scenario = Self::with_empty_schedule(0);
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let error = || ScenarioError { line: number + 1, text: line.to_owned() };
            scenario.apply_line(line).ok_or_else(error)?;
        }
        scenario.fault_events.sort_by_key(|event| event.at);
        scenario.lasting_events.sort_by_key(|event| event.at);
        Ok(scenario)
    }
}

/// Draws one to three user events of one kind. A kind that is not requested gets events in only a
/// third of the runs. Events of some kinds have several steps, one after the other: see
/// [`FaultKind::steps`].
fn draw_events(seed: u64, kind: FaultKind, is_requested: bool) -> Vec<FaultEvent> {
    let mut rng = Rng::new(seed, kind.name());
    let is_drawn = rng.chance(0.33) || is_requested;
    let count = if is_drawn { 1 + rng.below(3) } else { 0 };
    let mut events = Vec::new();
    for index in 0..count {
        let mut at = FIRST_FAULT_MS + rng.below(FAULTS_END_MS - FIRST_FAULT_MS);
        for step in 0..kind.steps() {
            // This number is unique within a run: faults that are not user events are numbered from
            // 0, and their numbers stay far lower.
            let number = 1_000 * kind as u64 + 10 * index + step;
            events.push(FaultEvent { at, kind, number });
            at += 200 + rng.below(2_500);
        }
    }
    events
}

fn parse_yes_no(word: &str) -> Option<bool> {
    match word {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_is_unchanged_after_formatting_and_parsing() {
        for seed in 0..50 {
            let scenario = Scenario::draw(seed);
            assert_eq!(scenario.to_string().parse(), Ok(scenario));
        }
    }

    /// A shortened scenario must reproduce its failure. So its text contains its own settings, even
    /// if the seed would draw others.
    #[test]
    fn settings_that_differ_from_those_of_the_seed_are_written() {
        let lines = "services 2\nlog-channel-of 1 aeron:udp?term-length=128k\nlisted all";
        for seed in 0..50 {
            let scenario: Scenario = format!("seed {seed}\n{lines}").parse().unwrap();
            assert_eq!((scenario.plan.services, scenario.plan.listed_member_count), (2, None));
            assert_eq!(scenario.to_string().parse(), Ok(scenario));
        }
    }

    #[test]
    fn the_error_contains_the_invalid_line_and_its_number() {
        for line in ["at 5 nothing 3", "sync maybe", "at 5 kill", "members 2", "seed 5 6"] {
            let error = format!("seed 4\n\n# this\n{line}").parse::<Scenario>().unwrap_err();
            assert_eq!(error, ScenarioError { line: 4, text: line.to_owned() });
        }
    }

    #[test]
    fn all_fault_kinds_are_drawn() {
        let scenarios = (0..400).map(Scenario::draw);
        let drawn: Vec<_> =
            scenarios.flat_map(|it| [it.fault_events, it.lasting_events].concat()).collect();
        for kind in FaultKind::ALL {
            let is_drawn = drawn.iter().any(|event| event.kind == *kind);
            assert!(is_drawn, "{}", kind.name());
        }
    }
}
