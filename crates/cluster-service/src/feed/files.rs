//! [`FeedFiles`]: the keeper of a feed's files, which a service without events never needs.

use std::path::PathBuf;

use runtime::snapshot_files::Keeper;
use runtime::{Nanos, Ports};
use wire::cluster::files::feed_folder;

use crate::config::Config;

pub(crate) struct FeedFiles {
    ports: Ports,
    folder: PathBuf,
    bytes_per_second: i64,
    /// From the first event or request on.
    pub(crate) keeper: Option<Box<Keeper>>,
}

impl FeedFiles {
    pub(crate) fn new(config: &Config, ports: &Ports) -> Self {
        let parent = config.feed_directory.as_ref().unwrap_or(&config.directory);
        let folder = parent.join(feed_folder(config.service_id));
        Self { ports: ports.clone(), folder, bytes_per_second: config.feed_rate, keeper: None }
    }

    #[inline]
    pub(crate) fn keeper(&mut self, now: Nanos) -> &mut Keeper {
        self.keeper.get_or_insert_with(|| {
            Box::new(Keeper::new(&self.ports, self.folder.clone(), self.bytes_per_second, now))
        })
    }
}
