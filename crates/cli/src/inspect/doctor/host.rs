//! Checks the clock and the processors of the host.

use std::path::Path;

use node::{Config, Idle, Threads};

use super::{Verdict, read_kernel_file};

/// Clock sources that a process can read only with a system call.
const SLOW_CLOCK_SOURCES: [&str; 4] = ["hpet", "acpi_pm", "jiffies", "xen"];

/// Checks that the clock is fast to read, and was not set back. `directory` is the cluster
/// directory, whose mark file shows when the member has last run.
pub(super) fn check_clock(directory: &Path) -> Verdict {
    let mark_file = directory.join(wire::cluster::mark::MARK_FILE_NAME);
    let modified = mark_file.metadata().and_then(|file| file.modified()).ok();
    let modified = modified.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let now_s = os::clock::now().epoch_millis() / 1000;
    let behind_s = modified.map_or(0, |time| time.as_secs().cast_signed().saturating_sub(now_s));
    let path = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
    assess_clock(read_kernel_file(path).as_deref(), behind_s)
}

/// `behind_s` is how many seconds the wall clock is behind the member's last heartbeat.
fn assess_clock(source: Option<&str>, behind_s: i64) -> Verdict {
    match source {
        _ if behind_s > 1 => Verdict::Warning(format!(
            "the clock is {behind_s} s behind the last heartbeat of this member: set the clock"
        )),
        Some(source) if SLOW_CLOCK_SOURCES.contains(&source) => Verdict::Warning(format!(
            "the clock source {source} is slow, and each duty cycle reads it: use tsc if possible"
        )),
        Some(source) => Verdict::Ok(format!("the clock source is {source}")),
        None => Verdict::Ok("not checked: the kernel does not name its clock source".to_string()),
    }
}

/// What the kernel reports about the processors.
#[derive(Clone, Copy, Default)]
struct Processors {
    /// Number of cores that this process may use.
    core_count: usize,
    /// Whether the control group limits the CPU time.
    has_quota: bool,
    /// Average number of threads that ran or waited in the last minute.
    load: f64,
}

pub(super) fn check_cpu(config: &Config) -> Verdict {
    let load = read_kernel_file("/proc/loadavg").and_then(|it| it.split(' ').next()?.parse().ok());
    let processors = Processors {
        core_count: os::thread::cores(),
        has_quota: read_kernel_file("/sys/fs/cgroup/cpu.max")
            .is_some_and(|it| !it.starts_with("max")),
        load: load.unwrap_or(0.0),
    };
    let spinning_count = match (config.idle, config.threads) {
        (Idle::Spin | Idle::Yield, Threads::Auto | Threads::Shared) => 1,
        // The consensus module, the archive, and at least one thread of the driver.
        (Idle::Spin | Idle::Yield, Threads::Dedicated) => 3,
        _ => 0,
    };
    assess_cpu(processors, spinning_count)
}

/// `spinning_count` is the number of the node's threads that never sleep.
fn assess_cpu(processors: Processors, spinning_count: usize) -> Verdict {
    let Processors { core_count, has_quota, load } = processors;
    let text = format!("cores: {core_count}, load: {load:.1}");
    let advice = if spinning_count >= core_count {
        "the threads that never sleep leave no core for others: set idle = \"wait\""
    } else if has_quota {
        "a CPU quota pauses the node whenever it is used up: assign whole cores instead"
    } else if load > core_count as f64 {
        "threads wait for a core, which delays messages and can cause elections"
    } else {
        return Verdict::Ok(text);
    };
    Verdict::Warning(format!("{text}; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_clock_and_a_clock_that_was_set_back_are_warnings() {
        let cases = [("tsc", -9), ("hpet", 0), ("tsc", 60)];
        let results = cases.map(|(source, behind_s)| assess_clock(Some(source), behind_s));
        assert_eq!(results.each_ref().map(|it| it.name_and_text().0), ["ok", "warning", "warning"]);
    }

    #[test]
    fn too_few_cores_a_quota_and_a_high_load_are_warnings() {
        let idle = Processors { core_count: 2, ..Processors::default() };
        assert!(matches!(assess_cpu(idle, 1), Verdict::Ok(_)));
        let (limited, busy) =
            (Processors { has_quota: true, ..idle }, Processors { load: 2.5, ..idle });
        for (processors, spinning_count) in [(idle, 3), (limited, 0), (busy, 0)] {
            assert!(matches!(assess_cpu(processors, spinning_count), Verdict::Warning(_)));
        }
    }
}
