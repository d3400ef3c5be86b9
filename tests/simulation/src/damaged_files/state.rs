//! The state that a node reads from its files at a start.

use std::collections::BTreeMap;

use archive::catalog::Recording;
use cluster::small_files::{self, SmallFiles};
use consensus::{Incarnation, KnownMemberships, LogIdentity, SnapshotEntry, TermRecord};
use runtime::{Now, Ports};

use crate::crash_images::snapshots;

/// The data that a node must still have after a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DurableState {
    /// Recording id of the log; -1 if there is none.
    pub(super) log_recording_id: i64,
    recordings: BTreeMap<i64, Recording>,
    /// Content of each recording, as a replay returns it.
    contents: BTreeMap<i64, Vec<u8>>,
    terms: Vec<TermRecord>,
    snapshots: Vec<SnapshotEntry>,
    candidate_term: i64,
    /// `None` if the member has reported that it counts as one with a new disk.
    incarnation: Option<(Incarnation, Option<KnownMemberships>)>,
    identity: Option<LogIdentity>,
    small_files: SmallFiles,
}

/// The state that was read from the files, and the problems that were found.
pub(super) struct ReadState {
    pub(super) state: DurableState,
    /// Repairs and losses that the archive and the consensus module reported.
    pub(super) findings: Vec<String>,
    /// Errors of the recordings that could not be read.
    pub(super) errors: Vec<String>,
}

/// Opens the directories of archive and consensus module as the node does. Reads every recording as
/// a replay does.
pub(super) fn open(ports: &Ports, now: Now) -> Result<ReadState, String> {
    let (archive, cluster) = snapshots::open(ports, now)?;
    let (mut recordings, mut contents) = (BTreeMap::new(), BTreeMap::new());
    let mut errors = Vec::new();
    let checksum = archive.store.checksum;
    for recording in archive.catalog.iter_from(0) {
        match archive::read_all(&archive.store, recording, checksum) {
            Ok(content) => drop(contents.insert(recording.id, content)),
            Err(error) => errors.push(error),
        }
        // Ignores the stop time. After a kill, the archive sets it to the time of the recovery,
        // which differs from one start to another.
        let recording = Recording { stop_timestamp: 0, ..recording.clone() };
        recordings.insert(recording.id, recording);
    }
    let is_new_disk = cluster.findings.iter().any(|text| text.contains("with a new disk"));
    let directory = snapshots::config()?.cluster.member.directory;
    let identity = cluster::identity::read(&ports.files, &directory);
    let (recovery, _) = cluster.recovery(1, None);
    let state = DurableState {
        incarnation: (!is_new_disk).then_some((recovery.incarnation, recovery.known)),
        small_files: small_files::read(ports, &directory).map_err(|error| error.to_string())?,
        identity: identity.map_err(|error| error.to_string())?,
        log_recording_id: cluster.recording_id().map_or(-1, |id| id.0),
        recordings,
        contents,
        terms: cluster.recording_log.terms(),
        snapshots: cluster.recording_log.snapshots(),
        candidate_term: cluster.node_state.candidate_term().0,
    };
    let findings = archive.findings.iter().chain(&cluster.findings).cloned().collect();
    Ok(ReadState { state, findings, errors })
}

impl DurableState {
    /// This state without the identity and the small files that `other` has lost.
    pub(super) fn with_losses_of(&self, other: &Self) -> Self {
        let (own, kept) = (self.small_files.clone(), &other.small_files);
        let small_files = SmallFiles {
            loss: kept.loss.and(own.loss),
            machines: kept.machines.as_ref().and(own.machines),
            journal: kept.journal.as_ref().and(own.journal),
        };
        Self { identity: other.identity.and(self.identity), small_files, ..self.clone() }
    }

    /// Whether all of this state is also in `original`: recordings may be missing or shorter,
    /// the content of small files may be lost, and everything else must be equal.
    pub(super) fn is_part_of(&self, original: &Self) -> bool {
        let matches_original = |(id, recording): (&i64, &Recording)| {
            original.recordings.get(id).is_some_and(|expected| {
                // `recording` may end before `expected` does. It may end later only with a hole,
                // which no replay passes. All other fields must be equal.
                let stop_position = match self.contents.contains_key(id) {
                    true => recording.stop_position.min(expected.stop_position),
                    false => recording.stop_position,
                };
                *recording == Recording { stop_position, ..expected.clone() }
            })
        };
        let is_prefix = |(id, content): (&i64, &Vec<u8>)| {
            original.contents.get(id).is_some_and(|expected| expected.starts_with(content))
        };
        self.recordings.iter().all(matches_original)
            && self.contents.iter().all(is_prefix)
            && (self.incarnation.is_none() || self.incarnation == original.incarnation)
            && self.small_files == original.with_losses_of(self).small_files
            && self.identity.is_none_or(|it| Some(it) == original.identity)
            && (self.log_recording_id, &self.terms, &self.snapshots, self.candidate_term)
                == (
                    original.log_recording_id,
                    &original.terms,
                    &original.snapshots,
                    original.candidate_term,
                )
    }

    /// Describes how this state differs from `original`.
    pub(super) fn difference(&self, original: &Self) -> String {
        let mut differences = Vec::new();
        if self.recordings != original.recordings {
            differences.push(format!("catalog {:?}", self.recordings));
        }
        for (id, content) in &self.contents {
            let expected = original.contents.get(id).map_or(&[][..], |it| it);
            if content != expected {
                let at = content.iter().zip(expected).position(|(one, other)| one != other);
                differences.push(format!(
                    "recording {id}: {} bytes instead of {}, first wrong byte {at:?}",
                    content.len(),
                    expected.len()
                ));
            }
        }
        if self.log_recording_id != original.log_recording_id {
            differences.push(format!("log in recording {}", self.log_recording_id));
        }
        if self.terms != original.terms || self.snapshots != original.snapshots {
            differences.push(format!("terms {:?}, snapshots {:?}", self.terms, self.snapshots));
        }
        if self.candidate_term != original.candidate_term {
            differences.push(format!("candidate term {}", self.candidate_term));
        }
        if self.small_files != original.small_files {
            differences.push(format!("{:.200}", format!("{:?}", self.small_files)));
        }
        if (&self.incarnation, self.identity) != (&original.incarnation, original.identity) {
            differences.push(format!("{:?}, {:?}", self.incarnation, self.identity));
        }
        differences.join("; ")
    }
}
