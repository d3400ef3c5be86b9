//! Measures the CPU time of a benchmark's processes. Also measures the CPU time of other processes
//! and of other virtual machines during the benchmark.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::io;

/// The names of the columns that a [`Usage`] shows.
pub(crate) const USAGE_HEADER: &str = "   cores: own  others  stolen  busiest threads";
/// A thread's user and system time are followed by those of the children that have ended.
const ALONE: usize = 2;
const WITH_CHILDREN: usize = 4;
/// Seven members and their client.
const PROCESSES_MAX: usize = 8;

/// CPU times since the start of the machine, in ticks of the kernel, summed over all cores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    /// Time that has passed: in use, idle and stolen.
    total: u64,
    /// Time in which any process or the kernel ran.
    busy: u64,
    /// Time in which the hypervisor ran other virtual machines instead.
    stolen: u64,
    /// Time in which the processes of the benchmark ran.
    own: u64,
    /// Number of cores.
    cores: u64,
    /// For each process of the benchmark: the time of each of its threads, by id.
    threads: Vec<BTreeMap<u32, u64>>,
}

/// Average number of cores in use between two samples.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Usage {
    /// By the processes of the benchmark.
    pub(crate) own: f64,
    /// By other processes and by interrupts.
    pub(crate) others: f64,
    /// By other virtual machines on the same host.
    pub(crate) stolen: f64,
    /// By the busiest thread of each process that has run, in the order of their start. No number
    /// of cores lets a member go faster than this thread.
    pub(crate) busiest: [f64; PROCESSES_MAX],
}

impl Usage {
    /// A run counts as noisy if other processes and other virtual machines used more cores than
    /// this.
    const QUIET_MAX: f64 = 0.20;

    /// Whether other processes and other virtual machines together used at most `QUIET_MAX` cores.
    pub(crate) fn is_quiet(self) -> bool {
        self.others + self.stolen <= Self::QUIET_MAX
    }
}

/// The columns of [`USAGE_HEADER`], and a mark if the run was noisy.
impl fmt::Display for Usage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { own, others, stolen, busiest } = self;
        write!(formatter, "   {own:>10.2}{others:>8.2}{stolen:>8.2}")?;
        for (index, cores) in busiest.iter().filter(|it| **it > 0.0).enumerate() {
            formatter.write_char(' ')?;
            write!(formatter, "{cores:>width$.3}", width = if index == 0 { 6 } else { 5 })?;
        }
        formatter.write_str(if self.is_quiet() { "" } else { "  noisy" })
    }
}

impl Sample {
    /// Takes a sample. `processes` are the process ids of the benchmark. A process without an entry
    /// in `/proc` counts as zero.
    ///
    /// # Errors
    /// `/proc/stat` cannot be read or parsed.
    pub(crate) fn take(processes: impl Iterator<Item = u32>) -> io::Result<Self> {
        let read = |id| std::fs::read_to_string(format!("/proc/{id}/stat")).ok();
        let both = |id| Some((ticks(&read(id)?, WITH_CHILDREN)?, thread_ticks(id)));
        let (own, threads): (Vec<_>, _) = processes.filter_map(both).unzip();
        let sample = machine_sample(&std::fs::read_to_string("/proc/stat")?);
        let sample = sample.ok_or_else(|| io::Error::other("/proc/stat: unexpected format"))?;
        Ok(Self { own: own.iter().sum(), threads, ..sample })
    }

    /// Average number of cores in use since an earlier sample.
    pub(crate) fn since(&self, before: &Self) -> Usage {
        let ticks = |field: fn(&Self) -> u64| field(self).saturating_sub(field(before));
        // At least 1, because both samples may be from the same tick.
        let total = ticks(|sample| sample.total).max(1) as f64;
        let cores = |ticks: u64| ticks as f64 * self.cores as f64 / total;
        let own = ticks(|sample| sample.own);
        // Ticks are coarse, so `own` may slightly exceed `busy`.
        let others = ticks(|sample| sample.busy).saturating_sub(own);
        let stolen = ticks(|sample| sample.stolen);
        let earlier: BTreeMap<_, _> = before.threads.iter().flatten().collect();
        let spent =
            |(id, now): (&u32, &u64)| now.saturating_sub(earlier.get(id).map_or(0, |it| **it));
        let most = self.threads.iter().filter_map(|it| it.iter().map(spent).max());
        // The benchmark's own process, for one, only waits.
        let mut most = most.filter(|it| *it > 1).map(cores);
        let busiest = std::array::from_fn(|_| most.next().unwrap_or(0.0));
        Usage { own: cores(own), others: cores(others), stolen: cores(stolen), busiest }
    }
}

/// A sample without `own`, from the text of `/proc/stat`; `None` if the format is unknown.
fn machine_sample(text: &str) -> Option<Sample> {
    // The first `cpu` line has the sums over all cores. It is followed by one line for each core.
    let mut cpus = text.lines().filter(|line| line.starts_with("cpu"));
    let ticks: Vec<u64> =
        cpus.next()?.split_ascii_whitespace().skip(1).map_while(|word| word.parse().ok()).collect();
    // The fields after `stolen` are the times of guests. They are ignored, because `user` and
    // `nice` already include them.
    let &[user, nice, system, idle, waiting, interrupts, soft_interrupts, stolen, ..] =
        ticks.as_slice()
    else {
        return None;
    };
    let busy = user + nice + system + interrupts + soft_interrupts;
    let total = busy + idle + waiting + stolen;
    Some(Sample { total, busy, stolen, own: 0, cores: cpus.count() as u64, threads: Vec::new() })
}

/// The ids of this process, its children, their children and so on.
///
/// # Errors
/// `/proc` cannot be read.
pub(crate) fn family() -> io::Result<impl Iterator<Item = u32>> {
    let with_parent = |entry: io::Result<std::fs::DirEntry>| {
        let id: u32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
        let text = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        Some((id, text.rsplit_once(')')?.1.split_ascii_whitespace().nth(1)?.parse::<u32>().ok()?))
    };
    let all: Vec<_> = std::fs::read_dir("/proc")?.filter_map(with_parent).collect();
    let (mut family, mut next) = (vec![std::process::id()], 0);
    while let Some(&parent) = family.get(next) {
        family.extend(all.iter().filter(|it| it.1 == parent).map(|it| it.0));
        next += 1;
    }
    Ok(family.into_iter())
}

fn thread_ticks(process: u32) -> BTreeMap<u32, u64> {
    let with_id = |entry: std::fs::DirEntry| {
        let text = std::fs::read_to_string(entry.path().join("stat")).ok()?;
        Some((entry.file_name().to_str()?.parse().ok()?, ticks(&text, ALONE)?))
    };
    let entries = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten();
    entries.flatten().filter_map(with_id).collect()
}

/// The sum of the first `count` times in ticks from the text of a file `stat` in `/proc`; `None` if
/// the format is unknown.
fn ticks(text: &str, count: usize) -> Option<u64> {
    // The program's name is in brackets, and may itself contain spaces and brackets. Of the words
    // after the last bracket, counted from 0, words 11 to 14 are these times.
    let (_, rest) = text.rsplit_once(')')?;
    let mut times = rest.split_ascii_whitespace().skip(11).map(str::parse::<u64>);
    (0..count).map(|_| times.next()?.ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: &str = "cpu  100 10 50 1000 40 5 5 20 7 0\n\
                          cpu0 50 5 25 500 20 2 3 10 3 0\n\
                          cpu1 50 5 25 500 20 3 2 10 4 0\nintr 1 2 3\n";
    const AFTER: &str = "cpu  160 10 70 1090 60 5 5 30 7 0\n\
                         cpu0 1 1 1 1 1 1 1 1 1 0\ncpu1 1 1 1 1 1 1 1 1 1 0\n";

    #[test]
    fn time_in_use_is_split_into_own_others_and_stolen() {
        let threads = vec![[(1, 20), (2, 5)].into(), [(3, 5)].into(), [].into()];
        let before = Sample { own: 30, threads, ..machine_sample(BEFORE).unwrap() };
        let threads = vec![[(1, 30), (2, 30)].into(), [(3, 5)].into(), [(4, 20)].into()];
        let after = Sample { own: 90, threads, ..machine_sample(AFTER).unwrap() };
        // Two cores have 200 ticks between the samples: 80 are busy, 10 stolen and 110 idle. The
        // benchmark's own processes have used 60 of the busy ticks.
        let usage = after.since(&before);
        assert_eq!(usage.to_string(), "         0.60    0.20    0.10  0.250 0.200  noisy");
        assert!(Usage { others: 0.15, stolen: 0.05, ..usage }.is_quiet());
    }

    #[test]
    fn the_usage_of_other_processes_is_never_negative() {
        let before = machine_sample(BEFORE).unwrap();
        let after = Sample { own: 85, ..machine_sample(AFTER).unwrap() };
        assert!(after.since(&before).others.abs() < f64::EPSILON);
    }

    #[test]
    fn the_name_of_a_process_may_contain_brackets() {
        let text = "7 (a) b 9 9) S 1 7 7 0 -1 4194560 500 0 3 0 17 25 1 2 20 0 3 0 999";
        assert_eq!([ALONE, WITH_CHILDREN].map(|it| ticks(text, it)), [Some(42), Some(45)]);
        assert_eq!(ticks("7 (sh) S 1 2", ALONE), None);
        assert_eq!(machine_sample("cpu 1 2 3\n"), None);
    }

    #[test]
    fn the_cpu_time_of_this_process_is_measured() {
        let take_sample = || Sample::take([std::process::id(), u32::MAX].into_iter()).unwrap();
        let before = take_sample();
        let mut after = take_sample();
        while after.own < before.own + 20 {
            after = take_sample();
        }
        let usage = after.since(&before);
        // The kernel counts in ticks, so a short measurement may show more time than has passed.
        assert!(usage.own > 0.0 && usage.own <= 1.5 * after.cores as f64, "{usage:?}");
        assert!(
            usage.busiest[0] > 0.0 && usage.busiest[1..].iter().all(|it| *it <= 0.0),
            "{usage:?}"
        );
    }
}
