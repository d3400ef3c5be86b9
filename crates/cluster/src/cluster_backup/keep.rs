//! [`Keep`]: for how long a copy stays restorable, and the file that records this choice.

use std::io;
use std::path::Path;
use std::sync::Arc;

use runtime::Nanos;
use runtime::config::{Interval, Setting};
use runtime::files::Files;

use super::Config;
use crate::files::recording_log;
use crate::files::slot_file::{Layout, SlotFile};

/// Has a [`Keep`] as text. A copy without this file keeps everything.
pub const KEEP_FILE_NAME: &str = "backup-keep.dat";

/// Which points of the log a copy keeps restorable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Every point.
    All,
    /// Those of this last period.
    For(Nanos),
}

impl Keep {
    /// What a new copy keeps: seven days.
    pub const DEFAULT: Self = Self::For(Nanos::from_secs(7 * 86_400));

    /// The choice that a cluster directory has recorded.
    ///
    /// # Errors
    /// An I/O error.
    pub fn read(files: &Arc<dyn Files>, directory: &Path) -> io::Result<Self> {
        let parse = |bytes: &[u8]| Self::parse(str::from_utf8(bytes).ok()?).ok();
        Ok(file(files, directory).read(parse)?.unwrap_or(Self::All))
    }
}

impl Setting for Keep {
    /// 0 is refused: it could mean "nothing" as well as "for ever".
    fn parse(text: &str) -> Result<Self, String> {
        match Interval::parse(text) {
            Ok(Interval(period)) if period.0 > 0 => Ok(Self::For(period)),
            _ if text == "all" => Ok(Self::All),
            _ => Err("expected all, or a duration above 0 such as 30d, with s, m, h or d".into()),
        }
    }

    fn show(&self) -> String {
        match *self {
            Self::All => "all".to_string(),
            Self::For(period) => Interval(period).show(),
        }
    }
}

fn file(files: &Arc<dyn Files>, directory: &Path) -> SlotFile {
    SlotFile::new(files, directory, KEEP_FILE_NAME, Layout::SequenceFirst)
}

/// Returns the value of [`Config::keep`] that applies, and records it. Call this before
/// `recording.log` is created, by whose absence it knows a new copy. Blocks.
pub(super) fn choose(files: &Arc<dyn Files>, config: &Config) -> io::Result<Option<Keep>> {
    if config.keep.is_none() && config.keep_snapshots > 0 {
        return Ok(None);
    }
    let (directory, file) = (&config.directory, file(files, &config.directory));
    file.settle()?;
    let recorded = Keep::read(files, directory)?;
    let has_copy = files.entry(&directory.join(recording_log::FILE_NAME))?.is_some();
    let is_new = !has_copy && recorded == Keep::All;
    let keep = config.keep.unwrap_or(if is_new { Keep::DEFAULT } else { recorded });
    if keep != recorded {
        file.store(keep.show().as_bytes())?;
    }
    Ok(Some(keep))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    /// What applies in each of several runs with these options.
    fn runs(has_copy: bool, options: &[(&str, u32)]) -> Vec<String> {
        let (_world, ports) = testing::ports();
        let (files, directory) = (&ports.files, Path::new("/backup"));
        runtime::files::create_durable_directory(&**files, directory).unwrap();
        let create_log = || drop(files.create(&directory.join(recording_log::FILE_NAME)));
        has_copy.then(create_log);
        let run = |&(keep, keep_snapshots): &(&str, u32)| {
            let (keep, directory) = (Setting::parse(keep).unwrap(), directory.into());
            let config = Config { keep, keep_snapshots, directory, ..Config::default() };
            let chosen = choose(files, &config).unwrap();
            create_log();
            chosen.show()
        };
        options.iter().map(run).collect()
    }

    #[test]
    fn a_new_copy_keeps_seven_days_until_the_user_chooses_otherwise() {
        let options = [("", 0), ("", 3), ("", 0), ("30d", 0), ("", 0), ("all", 0), ("", 0)];
        assert_eq!(runs(false, &options), ["7d", "", "7d", "30d", "30d", "all", "all"]);
        assert_eq!(runs(false, &[("all", 0), ("", 0)]), ["all", "all"]);
    }

    #[test]
    fn a_copy_without_a_record_keeps_everything_until_the_user_asks() {
        assert_eq!(runs(true, &[("", 0), ("1d", 0), ("", 0)]), ["all", "1d", "1d"]);
    }
}
