//! Checks and mends a folder for a tool. These functions block.

use std::io;
use std::path::Path;

use wire::cluster::files::{FileList, Span};

use super::chain::{Chain, Hope, Lack};
use super::disk::{self, FILE_LENGTH_MAX, Name, Stored, unless_missing};
use super::events::mend;
use crate::files::{Files, SyncKind, create_durable_directory};

/// What [`verify`] has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The files of this history, oldest first, also the damaged ones.
    pub files: Vec<String>,
    /// Their length.
    pub bytes: u64,
    /// The events that the snapshot names, and that are missing or damaged.
    pub lacking: Vec<Lack>,
    /// The files that do not lead to the snapshot, except for those after it.
    pub foreign: Vec<String>,
}

/// Reads all files of a snapshot, and the older ones that lead to them. Events that have expired
/// since, as a keeper has noted in the folder, are not lacking.
///
/// # Errors
/// The folder cannot be listed, or a file cannot be opened.
pub fn verify(files: &dyn Files, folder: &Path, list: &FileList) -> io::Result<Verified> {
    let (mut chain, mut verified) = (Chain::default(), Verified::default());
    chain.adopt(list);
    disk::list(files, folder)?.into_iter().for_each(|it| chain.on_added(it.0, it.1));
    chain.resolve();
    if chain.expiries.last().is_some_and(|it| it.last.number > list.end.number) {
        chain.give_up_expired(list.end.number);
    }
    for span in chain.links.values().map(|it| it.span).collect::<Vec<_>>() {
        if chain.is_absent(span.last.number) {
            continue;
        }
        let stored = read(files, folder, span)?;
        chain.set_lacking(span, stored.as_ref().map(|it| mend(span, &[&it.bytes]).holes(span)));
        verified.bytes += stored.as_ref().map_or(0, |it| it.bytes.len() as u64);
        verified.files.extend(stored.map(|_| span.name()));
    }
    verified.lacking = chain.lacks();
    chain.lacking.values_mut().for_each(|it| it.hope = Hope::Lost);
    verified.foreign = chain.foreign().map(|it| it.name()).collect();
    Ok(verified)
}

/// Copies the files that `to` lacks, and mends its damaged ones. A keeper may use either folder
/// meanwhile. Returns how many files were written.
///
/// # Errors
/// Any I/O error. The files that were written until then are right.
pub fn put_back(files: &dyn Files, from: &Path, to: &Path) -> io::Result<usize> {
    put_back_some(files, from, to, |_| true)
}

/// Like [`put_back`], but takes only the wanted files of events.
///
/// # Errors
/// Any I/O error.
pub fn put_back_some(
    files: &dyn Files,
    from: &Path,
    to: &Path,
    is_wanted: impl Fn(Span) -> bool,
) -> io::Result<usize> {
    let mut count = 0;
    for (name, _) in disk::list(files, from)? {
        if matches!(name, Name::Expired(_)) && files.entry(&to.join(name.text()))?.is_none() {
            create_durable_directory(files, to)?;
            files.create(&to.join(name.text()))?;
            files.sync_directory(to)?;
        }
        let Name::Events(span) = name else { continue };
        if !is_wanted(span) {
            continue;
        }
        let own = read(files, to, span)?;
        let is_whole = |it: &Stored| it.error.is_none() && mend(span, &[&it.bytes]).is_whole();
        if own.as_ref().is_some_and(is_whole) {
            continue;
        }
        let Some(other) = read(files, from, span)? else { continue };
        let copies: Vec<&[u8]> = own.iter().chain([&other]).map(|it| &it.bytes[..]).collect();
        let content = mend(span, &copies);
        let is_better = |own: &Stored| own.error.is_none() && own.bytes != content.bytes();
        if content.is_whole() || own.as_ref().is_none_or(is_better) {
            create_durable_directory(files, to)?;
            let temporary = to.join(span.name() + ".part");
            disk::create(files, &temporary, content.bytes())?.sync(SyncKind::Data)?;
            files.rename(&temporary, &to.join(span.name()))?;
            count += 1;
        }
    }
    if count > 0 {
        files.sync_directory(to)?;
    }
    Ok(count)
}

fn read(files: &dyn Files, folder: &Path, span: Span) -> io::Result<Option<Stored>> {
    unless_missing(disk::read(files, &folder.join(span.name()), FILE_LENGTH_MAX))
}
