//! [`Receipts`]: the file `receipt-N.dat`, which says how far a build has answered on this member.
//!
//! A missing or torn receipt says nothing, which is always safe.

use std::io;
use std::path::PathBuf;

use memory::buffer::AtomicBuffer;
use runtime::files::{Files, Mapping};
use wire::cluster::fingerprint::{RECEIPT_FILE_LENGTH, RECEIPT_LENGTH, Receipt};

use crate::config::Config;
use crate::hash::StateHasher;
use crate::interface::managed::HandlerMark;

/// The receipt of an orderly end. It is synced, so its build removes it durably before it starts.
const FINAL_SLOT: usize = 0;
/// Written in turn after each command, so that a kill tears at most one. They are not synced, and
/// so hold only until the host boots again.
const RUNNING_SLOTS: [usize; 2] = [1, 2];

pub(crate) struct Receipts {
    mapping: Mapping,
    buffer: AtomicBuffer,
    boot_id: Option<u64>,
    /// The running receipt with the highest position.
    newest: Option<Receipt>,
    next_slot: usize,
}

pub(crate) fn path(config: &Config) -> PathBuf {
    config.directory.join(format!("receipt-{}.dat", config.service_id))
}

impl Receipts {
    /// `None` if there is no file, and none is wanted.
    pub(crate) fn open(
        files: &dyn Files,
        config: &Config,
        is_wanted: bool,
    ) -> io::Result<Option<Self>> {
        let path = path(config);
        let mapping = match files.entry(&path)? {
            Some(_) if files.open(&path)?.length()? == RECEIPT_FILE_LENGTH as u64 => {
                files.map(&path)?
            }
            None if !is_wanted => return Ok(None),
            entry => {
                entry.map_or(Ok(()), |_| files.remove(&path))?;
                files.create_mapped(&path, RECEIPT_FILE_LENGTH as u64, true)?
            }
        };
        let (buffer, boot_id) = (AtomicBuffer::new(mapping.region().clone()), files.boot_id());
        let mut this = Self { mapping, buffer, boot_id, newest: None, next_slot: 0 };
        let running = RUNNING_SLOTS.map(|slot| this.load(slot));
        let [first, second] = running.map(|it| it.map(|it| it.log_position));
        this.next_slot = usize::from(first > second);
        this.newest = running[1 - this.next_slot];
        Ok(Some(this))
    }

    pub(crate) fn handler_mark(&self) -> HandlerMark {
        HandlerMark::new(AtomicBuffer::new(self.mapping.region().clone()))
    }

    /// The receipt that reaches furthest.
    pub(crate) fn latest(&self) -> Option<Receipt> {
        [self.newest, self.load(FINAL_SLOT)].into_iter().flatten().max_by_key(|it| it.log_position)
    }

    /// Removes and returns the receipt of an orderly end of this build, which may now answer more.
    pub(crate) fn take_final(&self, build: i64) -> io::Result<Option<Receipt>> {
        let Some(receipt) = self.load(FINAL_SLOT).filter(|it| it.build == build) else {
            return Ok(None);
        };
        self.buffer.zero(FINAL_SLOT * RECEIPT_LENGTH, RECEIPT_LENGTH);
        self.mapping.sync(0..RECEIPT_FILE_LENGTH).map(|()| Some(receipt))
    }

    pub(crate) fn write_final(&self, receipt: Receipt) -> io::Result<()> {
        self.store(FINAL_SLOT, receipt);
        self.mapping.sync(0..RECEIPT_FILE_LENGTH)
    }

    /// Whether the running receipts cover all that earlier processes of this build have answered.
    pub(crate) fn is_continuing(&self, build: i64) -> bool {
        self.newest.is_some_and(|it| it.build == build)
    }

    /// Ignores a receipt of a replay that has not reached the last one yet.
    #[inline]
    pub(crate) fn write_running(&mut self, receipt: Receipt) {
        if self.newest.is_none_or(|it| it.log_position <= receipt.log_position) {
            self.store(RUNNING_SLOTS[self.next_slot], receipt);
            (self.newest, self.next_slot) = (Some(receipt), 1 - self.next_slot);
        }
    }

    #[inline]
    fn checksum(&self, Receipt { log_position, hash, build, is_running }: Receipt) -> i64 {
        let boot_id = self.boot_id.filter(|_| is_running).unwrap_or(0).cast_signed();
        StateHasher::new().words([log_position ^ boot_id, hash ^ build]).finish().cast_signed()
    }

    #[inline]
    fn store(&self, slot: usize, receipt: Receipt) {
        let words = [receipt.log_position, receipt.hash, receipt.build, self.checksum(receipt)];
        for (index, word) in words.into_iter().enumerate() {
            self.buffer.store_i64(slot * RECEIPT_LENGTH + 8 * index, word);
        }
    }

    fn load(&self, slot: usize) -> Option<Receipt> {
        let [log_position, hash, build, checksum] =
            [0, 8, 16, 24].map(|offset| self.buffer.load_i64(slot * RECEIPT_LENGTH + offset));
        let receipt = Receipt { log_position, hash, build, is_running: slot != FINAL_SLOT };
        let can_hold = !receipt.is_running || self.boot_id.is_some();
        (can_hold && checksum == self.checksum(receipt)).then_some(receipt)
    }
}
