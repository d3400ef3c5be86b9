//! Chooses and changes bits, so that each frame and each event keeps an intact copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt as _;

use runtime::random::Rng;

use super::Outcome;
use super::pieces::{Key, Piece};

/// So many frames at the end of the log count as its tail.
const TAIL_LENGTH: usize = 4;

/// A bit of a member's piece.
pub(super) struct Flip {
    member: usize,
    piece: Piece,
    /// From the beginning of the piece.
    byte: u64,
    bit: u64,
    /// The byte after the change.
    changed: u8,
}

/// Chooses `count` bits for each member. `all` has the pieces of each.
pub(super) fn choose(all: &[Vec<Piece>], count: usize, rng: &mut Rng) -> Outcome<Vec<Flip>> {
    let mut intact = BTreeMap::<Key, BTreeSet<usize>>::new();
    for (member, pieces) in all.iter().enumerate() {
        pieces.iter().for_each(|it| _ = intact.entry(it.key).or_default().insert(member));
    }
    let mut flips = Vec::<Flip>::new();
    for (index, member) in (0..count).flat_map(|index| (0..all.len()).map(move |it| (index, it))) {
        let is_spare = |it: &&Piece| intact[&it.key].len() > 1 && intact[&it.key].contains(&member);
        let is_of_kind = |it: &&Piece| match it.key {
            Key::Log { .. } => index % 3 == 0,
            Key::Snapshot { .. } => index % 3 == 1,
            Key::Event(_) => index % 3 == 2,
        };
        let choice: Vec<_> = all[member].iter().filter(is_spare).filter(is_of_kind).collect();
        let piece =
            pick(&choice, &flips, rng).ok_or("a member has no piece of some kind to spare")?;
        intact.entry(piece.key).or_default().remove(&member);
        let length = if rng.chance(0.3) { piece.header_length } else { piece.length };
        let (byte, bit) = (rng.below(length as u64), rng.below(8));
        flips.push(Flip { member, piece: piece.clone(), byte, bit, changed: 0 });
    }
    flips.sort_by_key(|it| (it.member, it.piece.key));
    Ok(flips)
}

/// By chance alone, hardly any run would hit a piece on two members, the tail of the log, or the
/// few frames in the module's part of a snapshot.
fn pick<'a>(choice: &[&'a Piece], earlier: &[Flip], rng: &mut Rng) -> Option<&'a Piece> {
    let mut preferred = choice.to_vec();
    match rng.below(8) {
        0 | 1 => preferred.retain(|it| earlier.iter().any(|flip| flip.piece.key == it.key)),
        2 if choice.first()?.key.snapshot().is_some() => {
            preferred.retain(|it| matches!(it.key, Key::Snapshot { service_id: -1, .. }));
        }
        2 => preferred = preferred.split_off(choice.len().saturating_sub(TAIL_LENGTH)),
        _ => {}
    }
    let choice = if preferred.is_empty() { choice } else { &preferred };
    choice.get(rng.below(choice.len().max(1) as u64) as usize).copied()
}

impl Flip {
    pub(super) fn apply(&mut self) -> std::io::Result<()> {
        self.changed = self.read()? ^ (1 << self.bit);
        let file = File::options().write(true).open(&self.piece.file)?;
        file.write_all_at(&[self.changed], self.piece.offset + self.byte)
    }

    /// Whether the byte was written again, or its file was replaced by another one.
    pub(super) fn is_undone(&self) -> bool {
        self.read().map_or(true, |byte| byte != self.changed)
    }

    fn read(&self) -> std::io::Result<u8> {
        let mut byte = [0];
        File::open(&self.piece.file)?.read_exact_at(&mut byte, self.piece.offset + self.byte)?;
        Ok(byte[0])
    }
}

impl fmt::Display for Flip {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, piece: Piece { key, file, .. }, byte, bit, .. } = self;
        let state = if self.is_undone() { "undone" } else { "STILL CHANGED" };
        let name = file.file_name().unwrap_or_default().display();
        write!(out, "member {member}, {key}, byte {byte}, bit {bit}, in {name}: {state}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pieces(count: i64) -> Vec<Piece> {
        let snapshot = |offset| Key::Snapshot { position: 0, service_id: 0, offset, hash: 0 };
        let keys = |it| [Key::Log { position: it, hash: 0 }, snapshot(it), Key::Event(it)];
        let piece = |key| Piece { key, file: "".into(), offset: 0, header_length: 2, length: 9 };
        (0..count).flat_map(keys).map(piece).collect()
    }

    #[test]
    fn each_piece_keeps_an_intact_copy_also_if_a_member_lacks_it() {
        let all = [pieces(14), pieces(13), pieces(12)];
        for seed in 0..200 {
            let flips = choose(&all, 10, &mut Rng::new(seed, "bits")).unwrap();
            assert_eq!(flips.len(), 30);
            for key in flips.iter().map(|it| it.piece.key) {
                let copies = all.iter().flatten().filter(|it| it.key == key).count();
                assert!(flips.iter().filter(|it| it.piece.key == key).count() < copies, "{seed}");
            }
        }
    }
}
