//! [`PlaceSelector`]: the arguments of commands that read the files of a driver.

use std::path::PathBuf;

use host::monitor::{Observer, Phase, Place, Status};

use crate::terminal::output;
use crate::{Directory, Failure};

/// Selects a place. A place is a driver, together with any archive or cluster member that uses it.
#[derive(clap::Args)]
pub(crate) struct PlaceSelector {
    /// The directory of a node, a member, an archive or a driver, or a node's configuration file
    /// (.toml). If PLACE is omitted, --dir selects a driver.
    #[arg(value_name = "PLACE")]
    place: Option<PathBuf>,
    #[command(flatten)]
    directory: Directory,
}

impl PlaceSelector {
    pub(crate) fn find(&self) -> Result<Place, Failure> {
        if let Some(path) = &self.place {
            return Ok(Place::find(path)?);
        }
        let mut place = Place::default();
        place.aeron_directory = self.directory.path();
        Ok(place)
    }

    /// If the selected place has a cluster member, prints the id of the cluster's leader on
    /// standard error. Call this after the command has printed its result.
    ///
    /// # Errors
    /// See [`check_member`].
    pub(crate) fn report_member(&self) -> Result<(), Failure> {
        let Some(path) = &self.place else { return Ok(()) };
        let status = Observer::at_path(path, None).status(os::clock::now());
        check_member(&status)?;
        if let Some(leader) = status.consensus().and_then(|it| it.leader_member_id) {
            output::report_error(format_args!("the leader is member {leader}"));
        }
        Ok(())
    }
}

/// Succeeds if the place has no member, or one that leads or follows.
///
/// # Errors
/// The member does not run, or is in an election.
pub(crate) fn check_member(status: &Status) -> Result<(), Failure> {
    let is_active = status.consensus().is_some_and(|it| it.phase == Phase::InService);
    match &status.problem {
        Some(problem) if status.member.is_some() && !is_active => {
            Err(format!("not ready: {}", output::printable(problem)).into())
        }
        _ => Ok(()),
    }
}
