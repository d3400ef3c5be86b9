//! CPU affinity: pins a thread to one CPU. This works only on Linux.

use std::cell::RefCell;
use std::{io, thread};

thread_local! {
    /// The CPUs on which this thread could run before it was pinned; `None` if it is not pinned.
    static CPUS_BEFORE_PINNING: RefCell<Option<Vec<usize>>> = const { RefCell::new(None) };
}

/// Lets the calling thread run only on this CPU. Threads that it starts later inherit the CPU,
/// except the threads for background jobs.
///
/// # Errors
/// The CPU does not exist, is offline, or is outside of the cpuset of the process.
pub fn pin(cpu: usize) -> io::Result<()> {
    let before = allowed_cpus()?;
    set_cpus(&[cpu])?;
    CPUS_BEFORE_PINNING.with_borrow_mut(|cpus| {
        cpus.get_or_insert(before);
    });
    Ok(())
}

/// Checks that [`pin`] would succeed, by pinning a temporary thread. Checking [`allowed_cpus`] is
/// not enough: isolated CPUs (`isolcpus`) are missing there, although threads can be pinned to
/// them.
///
/// # Errors
/// As [`pin`], or the system refuses to create a thread.
pub fn check(cpu: usize) -> io::Result<()> {
    let thread = thread::Builder::new().spawn(move || set_cpus(&[cpu]))?;
    thread
        .join()
        .unwrap_or_else(|_| Err(io::Error::other("the thread that checks the CPU panicked")))
}

/// Returns a function that undoes inherited pinning. A parent thread calls `unpinner`, and its new
/// thread calls the returned function first. That function does nothing if the parent is not
/// pinned.
pub(crate) fn unpinner() -> impl FnOnce() + Send {
    let cpus = CPUS_BEFORE_PINNING.with_borrow(Clone::clone);
    move || {
        // After a failure the new thread still works, on the CPU of the pinned thread.
        let _ = cpus.as_deref().map(set_cpus);
    }
}

/// A `cpu_set_t`: one bit for each of 1024 CPUs.
#[cfg(target_os = "linux")]
type CpuMask = [libc::c_ulong; 1024 / WORD_BITS];
#[cfg(target_os = "linux")]
const WORD_BITS: usize = libc::c_ulong::BITS as usize;

/// The CPUs on which the calling thread may run, in ascending order.
///
/// # Errors
/// The system is not Linux, or has more than 1024 CPUs.
#[cfg(target_os = "linux")]
pub fn allowed_cpus() -> io::Result<Vec<usize>> {
    let mut mask: CpuMask = [0; 1024 / WORD_BITS];
    // SAFETY: the mask is valid for writes of its length, and aligned like a `cpu_set_t`.
    let result =
        unsafe { libc::sched_getaffinity(0, size_of_val(&mask), mask.as_mut_ptr().cast()) };
    crate::check(result)?;
    let is_set = |cpu: &usize| mask[cpu / WORD_BITS] >> (cpu % WORD_BITS) & 1 == 1;
    Ok((0..mask.len() * WORD_BITS).filter(is_set).collect())
}

#[cfg(target_os = "linux")]
fn set_cpus(cpus: &[usize]) -> io::Result<()> {
    let mut mask: CpuMask = [0; 1024 / WORD_BITS];
    for cpu in cpus {
        let word = mask.get_mut(cpu / WORD_BITS).ok_or(io::ErrorKind::InvalidInput)?;
        *word |= 1 << (cpu % WORD_BITS);
    }
    // SAFETY: the mask is valid for reads of its length, and aligned like a `cpu_set_t`.
    let result = unsafe { libc::sched_setaffinity(0, size_of_val(&mask), mask.as_ptr().cast()) };
    crate::check(result).map(drop)
}

/// The CPUs on which the calling thread may run.
///
/// # Errors
/// Always, because this system is not Linux.
#[cfg(not(target_os = "linux"))]
pub fn allowed_cpus() -> io::Result<Vec<usize>> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_os = "linux"))]
fn set_cpus(_cpus: &[usize]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_thread_has_one_cpu_and_its_background_thread_has_all() {
        let all = allowed_cpus().unwrap();
        let last = *all.last().unwrap();
        let pinned = thread::spawn(move || {
            pin(last).unwrap();
            let unpin = unpinner();
            let background = thread::spawn(|| {
                unpin();
                allowed_cpus().unwrap()
            });
            (allowed_cpus().unwrap(), background.join().unwrap())
        });
        assert_eq!(pinned.join().unwrap(), (vec![last], all));
    }

    #[test]
    fn check_fails_for_a_nonexistent_cpu_and_does_not_pin_the_caller() {
        let all = allowed_cpus().unwrap();
        check(all[0]).unwrap();
        assert!(check(1023).is_err() && check(usize::MAX).is_err());
        assert_eq!(allowed_cpus().unwrap(), all);
    }
}
