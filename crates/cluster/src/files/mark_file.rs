//! `cluster-mark.dat`: from this file, tools and other processes see whether a consensus module is
//! running.
//!
//! Only one module at a time may use a directory. Modules of Coracle ensure that with a file lock,
//! which the operating system releases when the process ends. Modules of Aeron do not use this
//! lock, so the heartbeat in this file is also checked. The heartbeat is a time that a running
//! module renews once a second. docs/internals/cluster-protocol.md has the layout.

use std::io;
use std::path::{Path, PathBuf};

use memory::buffer::AtomicBuffer;
use memory::mark_file::TakeOverError;
use runtime::directory_owner::{self, EarlierMark, MarkKind, OwnMark};
use runtime::files::Files;
use runtime::{Nanos, Now};
use wire::bytes::{Padding, SemanticVersion};
use wire::cluster::mark::{
    ComponentType, ERROR_LOG_OFFSET, MARK_FILE_NAME, MARK_FILE_VERSION, MarkFileHeader,
};
use wire::message::Message;

use crate::options::config::Config;

/// How often the heartbeat is renewed.
pub const HEARTBEAT_INTERVAL: Nanos = directory_owner::HEARTBEAT_INTERVAL;
/// The link file in the cluster directory, which contains the path of the mark file's directory.
pub const LINK_FILE_NAME: &str = "cluster-mark.lnk";

/// How to recognize the mark file of a module, and where its fields are.
pub(crate) const KIND: MarkKind = MarkKind::CLUSTER;

/// Why a mark file cannot be created or taken over.
#[derive(Debug, thiserror::Error)]
pub enum MarkFileError {
    /// Another module uses the directory.
    #[error("{}: {cause}", directory.display())]
    Active {
        /// The directory.
        directory: PathBuf,
        /// The other module has a recent heartbeat, or another process took over the file first.
        cause: TakeOverError,
    },
    /// The file has another major version.
    #[error("mark file has version {0}, expected 0.x")]
    Version(SemanticVersion),
    /// The file belongs to a service, or to a standby.
    #[error("mark file has component type {0:?}, expected ConsensusModule")]
    Component(ComponentType),
    /// The directory belongs to another member, or to a member of another cluster.
    #[error(
        "{} belongs to member {found} of cluster {cluster}, not to member {expected} of the \
         configured cluster: check the member id, the cluster id and the directory",
        directory.display()
    )]
    Stranger {
        /// The directory.
        directory: PathBuf,
        /// The member that the directory belongs to.
        found: i32,
        /// The cluster of that member.
        cluster: i32,
        /// The configured member.
        expected: i32,
    },
    /// Channels and directories do not fit in the header.
    #[error("channels and directories are too long for the mark file")]
    TooLong,
    /// The file cannot be read or created.
    #[error("mark file: {0}")]
    Io(#[from] io::Error),
}

/// The mark file of a running module. Dropping it records an orderly end, like
/// [`MarkFile::terminate`].
pub struct MarkFile(OwnMark);

impl MarkFile {
    /// Creates the mark file of a directory. If there is an old mark file, this function removes
    /// it, so the caller must call [`take_over`] first.
    ///
    /// `earlier_candidate_term` is the result of `take_over`, and is copied to the new file. If
    /// `node-state.dat` has no vote, the caller must first store that term in `node-state.dat`.
    /// Otherwise a crash after the removal of the old mark file would lose the vote, and this
    /// member could vote twice in a term.
    ///
    /// The version is written last. If the process crashes before that, the next start replaces the
    /// file.
    ///
    /// # Errors
    /// See [`MarkFileError`].
    pub fn create(
        files: &dyn Files,
        directory: &Path,
        header: &MarkFileHeader<'_>,
        earlier_candidate_term: i64,
        now: Now,
    ) -> Result<Self, MarkFileError> {
        let path = directory.join(MARK_FILE_NAME);
        let header = &MarkFileHeader { candidate_term_id: earlier_candidate_term, ..*header };
        let mark = OwnMark::create(files, &path, (&KIND, header), header.error_buffer_length, now)?;
        mark.map(Self).ok_or(MarkFileError::TooLong)
    }

    /// Renews the heartbeat once a second. Returns the time of the next call.
    pub fn beat(&mut self, now: Now) -> Nanos {
        self.0.beat(now)
    }

    /// The error log. Changes that the caller makes to this buffer are not written to the file.
    #[must_use]
    pub fn error_log(&self) -> AtomicBuffer {
        self.0.writer().error_log()
    }

    /// Adds an error to the error log. If the log has this error already, increments the number of
    /// its observations.
    pub fn record_error(&mut self, now: Now, text: &str) {
        self.0.record_error(now, text);
    }

    /// Records an orderly end, so that the next module need not wait until the heartbeat expires.
    pub fn terminate(&mut self) {
        self.0.terminate();
    }
}

impl Drop for MarkFile {
    /// Also records the end of a module that could not start, so that the next one can start at
    /// once.
    fn drop(&mut self) {
        self.terminate();
    }
}

/// Fields of the header that the caller of [`header`] provides.
#[derive(Clone, Copy, Debug)]
pub struct HeaderContext<'a> {
    /// Directory of the media driver.
    pub aeron_directory: &'a str,
    /// Control stream of the member's archive.
    pub archive_stream_id: i32,
    /// Name of the authenticator, for display.
    pub authenticator: &'a str,
    /// Directory of the services' mark files.
    pub services_directory: &'a str,
    /// Id of this process.
    pub process_id: i64,
}

/// Creates the header of the mark file for a module with this configuration.
#[must_use]
pub fn header<'a>(config: &'a Config, context: HeaderContext<'a>, now: Now) -> MarkFileHeader<'a> {
    let channels = &config.channels;
    MarkFileHeader {
        version: MARK_FILE_VERSION.0,
        component_type: ComponentType::ConsensusModule,
        activity_timestamp: now.epoch_millis(),
        start_timestamp: now.epoch_millis(),
        pid: context.process_id,
        candidate_term_id: -1,
        archive_stream_id: context.archive_stream_id,
        service_stream_id: channels.service_stream_id,
        consensus_module_stream_id: channels.consensus_module_stream_id,
        ingress_stream_id: channels.ingress_stream_id,
        member_id: config.member.member_id,
        service_id: -1,
        header_length: ERROR_LOG_OFFSET as i32,
        error_buffer_length: config.member.error_buffer_length,
        cluster_id: config.member.cluster_id,
        reserved: Padding,
        aeron_directory: context.aeron_directory.as_bytes(),
        control_channel: channels.control_channel.as_bytes(),
        ingress_channel: channels.ingress_channel.as_bytes(),
        service_name: b"",
        authenticator: context.authenticator.as_bytes(),
        services_cluster_dir: context.services_directory.as_bytes(),
    }
}

/// Writes the link file, which contains the path of the mark file's directory. If the mark file is
/// in the cluster directory itself, only removes an old link file.
///
/// # Errors
/// The files cannot be changed.
pub fn link(files: &dyn Files, directory: &Path, mark_directory: &Path) -> io::Result<()> {
    directory_owner::write_link(files, &directory.join(LINK_FILE_NAME), mark_directory)
}

/// The file has no checksum, so a type that names no other component is taken for a damaged one.
pub(crate) const fn counts_as_module(component: ComponentType) -> bool {
    !matches!(component, ComponentType::Container | ComponentType::Backup | ComponentType::Standby)
}

/// Fails if the mark file names another member. The directory then has the votes of that member and
/// not those of this one, so this member could vote twice in a term. Returns whether the file names
/// this member; false if there is no readable mark file of a module.
///
/// # Errors
/// See [`MarkFileError`].
pub fn check_member(
    files: &dyn Files,
    directory: &Path,
    config: &Config,
) -> Result<bool, MarkFileError> {
    let path = directory.join(MARK_FILE_NAME);
    let Some(old) = EarlierMark::read(files, &path, &KIND)? else { return Ok(false) };
    let Ok(header) = MarkFileHeader::decode(old.header()) else { return Ok(false) };
    let (expected, cluster) = (config.member.member_id, config.member.cluster_id);
    let is_module = counts_as_module(header.component_type) && header.version > 0;
    if is_module && (header.member_id, header.cluster_id) != (expected, cluster) {
        let (directory, found) = (directory.to_path_buf(), header.member_id);
        return Err(MarkFileError::Stranger {
            directory,
            found,
            cluster: header.cluster_id,
            expected,
        });
    }
    Ok(is_module)
}

/// Takes over the mark file of a module that has ended. Returns the term of the last vote, which
/// old releases of Aeron stored in this file; -1 if there is none.
///
/// As in Aeron, a module counts as alive while its last heartbeat is less than 10 s old. An older
/// heartbeat is replaced atomically, so that only one module succeeds if several start at once.
///
/// `is_owner_dead` is called with the process id and the start time (epoch milliseconds) from the
/// mark file. If it returns true, the heartbeat need not expire.
///
/// # Errors
/// See [`MarkFileError`].
pub fn take_over(
    files: &dyn Files,
    directory: &Path,
    is_owner_dead: impl FnOnce(i64, i64) -> bool,
    now: Now,
) -> Result<i64, MarkFileError> {
    let path = directory.join(MARK_FILE_NAME);
    let Some(old) = EarlierMark::read(files, &path, &KIND)? else { return Ok(-1) };
    let version = old.version();
    // Aeron's modules write a negative version after a failed start. Such a file can be taken over.
    if version.0 >= 0 && version.major() != MARK_FILE_VERSION.major() {
        return Err(MarkFileError::Version(version));
    }
    let Ok(header) = MarkFileHeader::decode(old.header()) else { return Ok(-1) };
    // The directory of a backup may be used for a member.
    let component = header.component_type;
    if !counts_as_module(component) && component != ComponentType::Backup {
        return Err(MarkFileError::Component(component));
    }
    let is_dead = is_owner_dead(header.pid, header.start_timestamp);
    let taken_over = old.take_over(files, is_dead, now)?;
    let directory = directory.to_path_buf();
    taken_over.map_err(|cause| MarkFileError::Active { directory, cause })?;
    Ok(header.candidate_term_id)
}

#[cfg(test)]
mod tests {
    use runtime::EpochNanos;
    use runtime::files::write_all_at;

    use super::*;
    use crate::testing::directory;

    fn at(seconds: i64) -> Now {
        let nanos = Nanos::from_secs(seconds);
        Now { mono: nanos, epoch: EpochNanos(nanos.0) }
    }

    #[test]
    fn a_file_without_a_message_header_protects_its_directory_too() {
        let (files, path) = directory();
        let (mut config, started) = (config(), at(1_700_000_000));
        let activity_timestamp = started.epoch_millis();
        let old = MarkFileHeader { activity_timestamp, ..header(&config, context(7), started) };
        let mut bytes = vec![0; 2 * ERROR_LOG_OFFSET];
        old.encode(&mut bytes).unwrap();
        write_all_at(&*files.create(&path.join(MARK_FILE_NAME)).unwrap(), &bytes[8..], 0).unwrap();
        let take = |seconds| take_over(&*files, &path, |_, _| false, at(seconds));
        assert!(matches!(take(1_700_000_001), Err(MarkFileError::Active { .. })));
        assert!(check_member(&*files, &path, &config).unwrap());
        config.member.member_id += 1;
        let stranger = check_member(&*files, &path, &config);
        assert!(matches!(stranger, Err(MarkFileError::Stranger { .. })));
        assert!(take(1_700_000_011).is_ok());
    }

    fn config() -> Config {
        let mut config = Config::default();
        config.channels.ingress_channel = "aeron:udp".into();
        config
    }

    fn context(process_id: i64) -> HeaderContext<'static> {
        HeaderContext {
            aeron_directory: "/dev/shm/aeron",
            archive_stream_id: 10,
            authenticator: "accept all",
            services_directory: "/cluster",
            process_id,
        }
    }

    /// Takes over the directory as a module with process id 7. `dead` is the id of a process that
    /// has ended.
    fn create(
        files: &dyn Files,
        path: &Path,
        dead: Option<i64>,
        now: Now,
    ) -> Result<MarkFile, MarkFileError> {
        let config = config();
        let header = header(&config, context(7), now);
        let vote = take_over(files, path, |pid, _| Some(pid) == dead, now)?;
        MarkFile::create(files, path, &header, vote, now)
    }

    #[test]
    fn a_running_module_keeps_its_directory_and_one_without_heartbeats_is_replaced() {
        let (files, path) = directory();
        let mut first = create(&*files, &path, None, at(100)).unwrap();
        first.beat(at(105));
        let error = create(&*files, &path, None, at(114)).err().unwrap();
        assert!(matches!(error, MarkFileError::Active { .. }), "{error}");
        assert!(create(&*files, &path, None, at(115)).is_ok());
    }

    #[test]
    fn a_module_that_ended_or_whose_process_is_dead_is_replaced_at_once() {
        let (files, path) = directory();
        let mut first = create(&*files, &path, None, at(100)).unwrap();
        first.terminate();
        let _second = create(&*files, &path, None, at(101)).unwrap();
        assert!(create(&*files, &path, Some(8), at(101)).is_err());
        assert!(create(&*files, &path, Some(7), at(101)).is_ok());
    }

    #[test]
    fn the_vote_in_an_old_file_is_kept_and_returned() {
        let (files, path) = directory();
        let config = config();
        let old = MarkFileHeader { candidate_term_id: 9, ..header(&config, context(7), at(1)) };
        let mut bytes = vec![0; ERROR_LOG_OFFSET];
        old.encode(&mut bytes).unwrap();
        let file = files.create(&path.join(MARK_FILE_NAME)).unwrap();
        write_all_at(&*file, &bytes, 0).unwrap();
        create(&*files, &path, None, at(100)).unwrap();
        assert_eq!(take_over(&*files, &path, |pid, _| pid == 7, at(100)).unwrap(), 9);
    }

    #[test]
    fn the_mark_file_of_a_service_is_not_taken_over() {
        let (files, path) = directory();
        let (config, component_type) = (config(), ComponentType::Container);
        let old = MarkFileHeader { component_type, ..header(&config, context(7), at(1)) };
        let mut bytes = vec![0; ERROR_LOG_OFFSET];
        old.encode(&mut bytes).unwrap();
        let file = files.create(&path.join(MARK_FILE_NAME)).unwrap();
        write_all_at(&*file, &bytes, 0).unwrap();
        let error = create(&*files, &path, None, at(100)).err().unwrap();
        assert!(matches!(error, MarkFileError::Component(ComponentType::Container)), "{error}");
    }

    #[test]
    fn a_flipped_bit_of_the_component_type_neither_blocks_nor_frees_the_directory() {
        for bit in 0..32 {
            let (files, path) = directory();
            let _running = create(&*files, &path, None, at(100)).unwrap();
            let file = files.open(&path.join(MARK_FILE_NAME)).unwrap();
            write_all_at(&*file, &(1_u32 ^ (1 << bit)).to_le_bytes(), 12).unwrap();
            let take = |seconds| take_over(&*files, &path, |_, _| false, at(seconds));
            assert!(matches!(take(101), Err(MarkFileError::Active { .. })), "{bit}");
            assert!(check_member(&*files, &path, &config()).is_ok() && take(111).is_ok(), "{bit}");
        }
    }

    #[test]
    fn the_link_exists_only_if_the_mark_file_is_in_another_directory() {
        let (files, path) = directory();
        let link_path = path.join(LINK_FILE_NAME);
        link(&*files, &path, Path::new("/marks")).unwrap();
        // The link file contains only the 6 bytes of `/marks`.
        assert_eq!(files.entry(&link_path).unwrap().unwrap().length, 6);
        link(&*files, &path, &path).unwrap();
        assert!(files.entry(&link_path).unwrap().is_none());
    }
}
