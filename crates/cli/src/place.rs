//! [`PlaceSelector`]: the arguments of commands that read the files of a driver.

use std::path::PathBuf;

use coracle::monitor::Place;

use crate::{Directory, Failure};

/// Selects a driver, and perhaps its archive and its member.
#[derive(clap::Args)]
pub(crate) struct PlaceSelector {
    /// The directory of a node, a member, an archive or a driver, or a node's configuration file
    /// (.toml). Without it, --dir selects a driver.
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
}
