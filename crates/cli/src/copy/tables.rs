//! Puts the files of the tables on disk that snapshots name into a member.

use host::backup::tables::named;
use os::files::OsFiles;
use runtime::snapshot_files::{check_table_file, copy_table_file};
use wire::cluster::files::{TableFile, tables_folder};

use super::{CopyError, Directories, Holdings, Repaired, io_error};

/// Returns false if the copy does not have the file intact.
pub(super) fn put_back(
    (copy, member): (&Directories, &Directories),
    (service_id, file): (i32, TableFile),
) -> Result<bool, CopyError> {
    let [from, to] = [copy, member].map(|it| it.cluster.join(tables_folder(service_id)));
    copy_table_file(&OsFiles, (&from, &to), file).map_err(io_error(&to))
}

/// Puts back the files that the snapshots of a member name, and that it lacks.
pub(super) fn repair(
    own: &Holdings,
    (copy, member): (&Directories, &Directories),
    result: &mut Repaired,
) -> Result<(), CopyError> {
    let parts = own.snapshots.iter().filter_map(|it| Some((it, own.recording(it.recording_id)?)));
    for (service_id, file) in named(&own.store, parts) {
        let folder = tables_folder(service_id);
        if check_table_file(&OsFiles, &member.cluster.join(&folder), file).is_err() {
            let is_back = put_back((copy, member), (service_id, file))?;
            let texts = if is_back { &mut result.repaired } else { &mut result.missing };
            texts.push(format!("{folder}/{}", file.name()));
        }
    }
    Ok(())
}
