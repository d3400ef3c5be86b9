//! Measures the private memory of a process, and prepares memory for a measurement.

use crate::Failure;

/// Number of bytes in memory that only the process with this id uses, such as its heap, its stacks,
/// and code that no other process has loaded. Shared mappings of files do not count, even if no
/// other process maps the file.
///
/// # Errors
/// `/proc/ID/smaps` cannot be read or parsed.
pub(crate) fn private_bytes(process: u32) -> Result<u64, Failure> {
    let path = format!("/proc/{process}/smaps");
    let text = std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    private_kib(&text)
        .map(|kib| kib * 1024)
        .ok_or_else(|| format!("{path}: no private mapping").into())
}

/// Writes `length` bytes of memory and frees them, so that the hypervisor provides their pages now,
/// and not during the measurement.
pub(crate) fn touch(length: usize) {
    drop(std::hint::black_box(vec![1_u8; length]));
}

/// Sums up the private memory in KiB from the text of `/proc/ID/smaps`; `None` if there is no
/// private mapping, or if the format is unknown.
fn private_kib(text: &str) -> Option<u64> {
    let mut is_private = false;
    let mut sum = None;
    for line in text.lines() {
        let mut words = line.split_ascii_whitespace();
        match (words.next()?, words.next()?) {
            ("Private_Clean:" | "Private_Dirty:", kib) if is_private => {
                sum = Some(sum.unwrap_or(0) + kib.parse::<u64>().ok()?);
            }
            (name, _) if name.ends_with(':') => {}
            (_range, permissions) => is_private = permissions.ends_with('p'),
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use runtime::Nanos;

    use super::*;

    #[test]
    fn shared_mappings_do_not_count_even_if_only_one_process_has_them() {
        let text = "55d0c0000000-55d0c0021000 rw-p 00000000 00:00 0      [heap]\n\
                    Rss:                 132 kB\nShared_Clean:          4 kB\n\
                    Private_Clean:         8 kB\nPrivate_Dirty:       120 kB\n\
                    VmFlags: rd wr mr mw me ac\n\
                    7f0000000000-7f0000100000 rw-s 00000000 00:1a 99   /dev/shm/x/1.logbuffer\n\
                    Private_Clean:         0 kB\nPrivate_Dirty:      1024 kB\n";
        assert_eq!(private_kib(text), Some(128));
        assert_eq!(private_kib(""), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn writing_to_the_heap_increases_private_bytes() {
        let before = private_bytes(std::process::id()).unwrap();
        // Twice the expected increase, because other tests may free memory in the meantime.
        let block = vec![1_u8; 32 << 20];
        // Another test may just be starting a program. Its forked child shares all pages of this
        // process until the exec, so no page counts as private.
        let deadline = os::clock::now_mono() + Nanos::from_secs(10);
        loop {
            let after = private_bytes(std::process::id()).unwrap();
            if after >= before + (16 << 20) {
                break;
            }
            assert!(os::clock::now_mono() < deadline, "private bytes: {before}, then {after}");
        }
        drop(std::hint::black_box(block));
    }
}
