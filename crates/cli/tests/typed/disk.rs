//! A table on disk through the tools of its operator.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use coracle::typed::{Context, DiskTable, Options, QueryContext, Refusal, Service, State};

use crate::members::{Members, until};

#[derive(Default, State)]
pub(crate) struct Squares {
    squares: DiskTable<u64, u64>,
}

impl Service for Squares {
    type Command = u64;
    type Query = ();
    /// The number of rows that are right.
    type Answer = usize;

    fn execute(&mut self, _: &mut Context<'_, Self>, number: u64) -> usize {
        self.squares.insert(number, number * number);
        self.squares.len()
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> usize {
        self.squares.iter().filter(|(number, square)| number * number == *square).count()
    }

    fn configure(options: &mut Options) {
        (options.disk_buffer_bytes, options.disk_cache_bytes) = (40_000, 0);
    }
}

fn add(members: &Members, numbers: Range<u64>) {
    let client = members.connect::<Squares>();
    let all: Vec<_> =
        numbers.map(|it| (it, client.start_once(it.to_string(), &it).unwrap())).collect();
    all.into_iter().for_each(|(number, mut it)| assert_eq!(it.wait(), Ok(number as usize + 1)));
}

/// The paths and the contents of the files that snapshots name.
fn files(members: &Members, place: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let entries = fs::read_dir(members.directory.join(place).join("cluster/tables-0")).unwrap();
    let paths = entries.map(|it| it.unwrap().path());
    let paths = paths.filter(|it| it.extension().is_some_and(|it| it == "table"));
    paths.filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
}

fn damage((path, bytes): &(PathBuf, Vec<u8>), at: usize) {
    let file = fs::File::options().write(true).open(path).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &[!bytes[at]], at as u64).unwrap();
}

pub(crate) fn rows_and_keys_outlive_damage_on_all_members_and_the_loss_of_all() {
    let mut members = Members::new();
    (0..3).for_each(|id| members.start(id, "squares"));
    add(&members, 0..3_000);
    members.remotely("snapshot").unwrap();
    until(|| {
        (0..3).all(|id| members.tool(&format!("describe node{id}")).unwrap().contains("on disk"))
    });
    members.remotely("shutdown").unwrap();
    (0..3).for_each(|id| members.await_end(id));
    let intact = [0, 1, 2].map(|id| files(&members, &format!("node{id}")));
    assert!(intact[0].len() > 3);
    for (id, files) in intact.iter().enumerate() {
        files.iter().for_each(|file| damage(file, 100 + 50 * id));
        members.start(id, "squares");
    }
    add(&members, 2_000..4_000);
    until(|| intact.iter().flatten().all(|(path, bytes)| fs::read(path).unwrap() == *bytes));
    restore_all(&mut members);
    add(&members, 0..3_000);
    let client = members.connect::<Squares>();
    members.remotely("limits --set disk_quota=1k").unwrap();
    assert_eq!(client.execute(&9_999), Err(Refusal::QuotaExceeded.into()));
    assert_eq!(client.query(&()), Ok(4_000));
    until(|| members.log(0).contains("QUOTA_FILLING"));
    let program = std::env::current_exe().unwrap().display().to_string();
    let state = members
        .tool_with("squares", &format!("replay node0 --from newest --program {program}"))
        .unwrap();
    assert!(state.contains("squares[7] = 49\n"), "{state}");
}

fn restore_all(members: &mut Members) {
    members.tool("keys issue copy --role backup").unwrap();
    let sources = [0, 1, 2].map(Members::consensus_endpoint).join(",");
    let options = "--once --host 127.0.0.1 --directory copy --key-file keys/copy.key";
    members.tool(&format!("backup --members {sources} {options}")).unwrap();
    let file = &files(members, "copy")[0];
    damage(file, 7);
    assert!(members.tool("backup verify copy").unwrap_err().contains(".table: its checksum"));
    fs::write(&file.0, &file.1).unwrap();
    members.tool("backup verify copy").unwrap();
    (0..3).for_each(|id| members.wipe(id));
    for id in 0..3 {
        members.tool(&format!("backup restore copy node{id}")).unwrap();
        assert_eq!(files(members, &format!("node{id}")).len(), files(members, "copy").len());
        members.start(id, "squares");
    }
}
