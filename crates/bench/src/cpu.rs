//! Measures the CPU time of a benchmark's processes. Also measures the CPU time of other processes
//! and of other virtual machines during the benchmark.

use std::io;

/// CPU times since the start of the machine, in ticks of the kernel, summed over all cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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

impl Sample {
    /// Takes a sample. `processes` are the process ids of the benchmark. A process without an entry
    /// in `/proc` counts as zero.
    ///
    /// # Errors
    /// `/proc/stat` cannot be read or parsed.
    pub(crate) fn take(processes: impl Iterator<Item = u32>) -> io::Result<Self> {
        let own = processes
            .filter_map(|id| std::fs::read_to_string(format!("/proc/{id}/stat")).ok())
            .filter_map(|text| process_ticks(&text))
            .sum();
        let sample = machine_sample(&std::fs::read_to_string("/proc/stat")?);
        let sample = sample.ok_or_else(|| io::Error::other("/proc/stat: unexpected format"))?;
        Ok(Self { own, ..sample })
    }

    /// Average number of cores in use since an earlier sample.
    pub(crate) fn since(self, before: Self) -> Usage {
        let ticks = |field: fn(Self) -> u64| field(self).saturating_sub(field(before));
        // At least 1, because both samples may be from the same tick.
        let total = ticks(|sample| sample.total).max(1) as f64;
        let cores = |ticks: u64| ticks as f64 * self.cores as f64 / total;
        let own = ticks(|sample| sample.own);
        // Ticks are coarse, so `own` may slightly exceed `busy`.
        let others = ticks(|sample| sample.busy).saturating_sub(own);
        let stolen = ticks(|sample| sample.stolen);
        Usage { own: cores(own), others: cores(others), stolen: cores(stolen) }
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
    Some(Sample { total, busy, stolen, own: 0, cores: cpus.count() as u64 })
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

/// The user and system time in ticks of a process and of its children that have ended, from the
/// text of `/proc/ID/stat`; `None` if the format is unknown.
fn process_ticks(text: &str) -> Option<u64> {
    // The program's name is in brackets, and may itself contain spaces and brackets. Of the words
    // after the last bracket, counted from 0, words 11 to 14 are these times.
    let (_, rest) = text.rsplit_once(')')?;
    let mut times = rest.split_ascii_whitespace().skip(11).map(str::parse::<u64>);
    (0..4).map(|_| times.next()?.ok()).sum()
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
        let before = Sample { own: 30, ..machine_sample(BEFORE).unwrap() };
        let after = Sample { own: 90, ..machine_sample(AFTER).unwrap() };
        // Two cores have 200 ticks between the samples: 80 are busy, 10 stolen and 110 idle. The
        // benchmark's own processes have used 60 of the busy ticks.
        let usage = after.since(before);
        assert_eq!(usage, Usage { own: 0.6, others: 0.2, stolen: 0.1 });
        assert!(!usage.is_quiet());
        assert!(Usage { others: 0.15, stolen: 0.05, ..usage }.is_quiet());
    }

    #[test]
    fn the_usage_of_other_processes_is_never_negative() {
        let before = machine_sample(BEFORE).unwrap();
        let after = Sample { own: 85, ..machine_sample(AFTER).unwrap() };
        assert!(after.since(before).others.abs() < f64::EPSILON);
    }

    #[test]
    fn the_name_of_a_process_may_contain_brackets() {
        let text = "7 (a) b 9 9) S 1 7 7 0 -1 4194560 500 0 3 0 17 25 1 2 20 0 3 0 999";
        assert_eq!(process_ticks(text), Some(17 + 25 + 1 + 2));
        assert_eq!(process_ticks("7 (sh) S 1 2"), None);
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
        let usage = after.since(before);
        // The kernel counts in ticks, so a short measurement may show more time than has passed.
        assert!(usage.own > 0.0 && usage.own <= 1.5 * after.cores as f64, "{usage:?}");
    }
}
