//! Parent and child processes.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::sync::Once;
use std::sync::atomic::{AtomicU32, Ordering};

/// The id of this process, without a system call: clients check for a fork before each message.
#[must_use]
pub fn id() -> u32 {
    /// Relaxed: after `WATCH` has completed, only the single thread of a new child writes it.
    static ID: AtomicU32 = AtomicU32::new(0);
    static WATCH: Once = Once::new();
    extern "C" fn update() {
        ID.store(std::process::id(), Ordering::Relaxed);
    }
    WATCH.call_once(|| {
        // SAFETY: the handler only calls `getpid`, which a child of a fork may do.
        if unsafe { libc::pthread_atfork(None, None, Some(update)) } == 0 {
            update();
        }
    });
    match ID.load(Ordering::Relaxed) {
        0 => std::process::id(),
        id => id,
    }
}

/// Makes the kernel kill this process when its parent dies, so that no child is left running. More
/// precisely, the kernel kills this process when the thread that started it ends, even if other
/// threads of the parent continue.
///
/// `parent` is the process id of the parent, which the parent has to pass to the child. The kernel
/// does not report a parent that died before this call, so this function compares `parent` with the
/// id of the current parent.
///
/// # Errors
/// The parent has died already, or the system refuses the call.
#[cfg(target_os = "linux")]
pub fn die_with_parent(parent: u32) -> io::Result<()> {
    // SAFETY: the option takes one number; the call accesses no memory of this process.
    let result = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
    crate::check(result)?;
    check_parent_is_alive(parent)
}

/// Lets this process open as many files as the system allows it. Shells and systemd start programs
/// with a limit of 1024, and a leader has a socket for each client. A failure changes nothing.
pub fn raise_open_file_limit() {
    open_files_max();
}

/// How the parts of a node share the limit of open files.
#[derive(Clone, Copy, Debug)]
pub struct OpenFiles {
    /// For the files that tables on disk keep open.
    pub tables: usize,
    /// For the connections of a gateway. Driver, archive and monitor have the rest.
    pub gateway: usize,
}

impl OpenFiles {
    /// Raises the limit first.
    #[must_use]
    pub fn shares() -> Self {
        let limit = open_files_max();
        let (tables, rest) = ((limit / 8).min(4096), (limit / 8).max(limit.min(1024) * 3 / 8));
        Self { tables, gateway: limit - tables - rest }
    }
}

fn open_files_max() -> usize {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is valid for a write.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) } == 0 {
        limit.rlim_cur = limit.rlim_cur.max(limit.rlim_max.min(1 << 16));
        // SAFETY: the pointer is valid for a read.
        unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) };
    }
    limit.rlim_cur.try_into().unwrap_or(usize::MAX)
}

/// Checks only whether the parent is still alive. This system cannot watch the parent; Linux can.
///
/// # Errors
/// The parent has died already.
#[cfg(not(target_os = "linux"))]
pub fn die_with_parent(parent: u32) -> io::Result<()> {
    check_parent_is_alive(parent)
}

/// Makes the kernel kill the child of this command when this process ends, even if this process is
/// killed. So no child is left running. This works only on Linux.
///
/// Start the command from the main thread: if another thread starts it, the kernel kills the child
/// as soon as that thread ends.
pub fn bind_to_parent(command: &mut Command) {
    let parent = std::process::id();
    // SAFETY: between fork and exec, the child of a process with several threads must not lock or
    // allocate. This closure only makes system calls.
    unsafe { command.pre_exec(move || die_with_parent(parent)) };
}

/// Sends SIGTERM to a child, unless it has ended already.
///
/// # Errors
/// The system refuses the signal, or the state of the child is unknown.
pub fn terminate(child: &mut Child) -> io::Result<()> {
    if child.try_wait()?.is_some() {
        return Ok(());
    }
    let pid = libc::pid_t::try_from(child.id()).map_err(io::Error::other)?;
    // SAFETY: the call accesses no memory of this process. The child was not waited for, so its id
    // cannot belong to another process.
    crate::check(unsafe { libc::kill(pid, libc::SIGTERM) })?;
    Ok(())
}

fn check_parent_is_alive(parent: u32) -> io::Result<()> {
    if std::os::unix::process::parent_id() == parent {
        Ok(())
    } else {
        Err(io::Error::from_raw_os_error(libc::ESRCH))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt as _;

    #[test]
    fn terminate_ends_a_child_with_sigterm() {
        let mut command = Command::new("sleep");
        bind_to_parent(command.arg("1000"));
        let mut child = command.spawn().unwrap();
        terminate(&mut child).unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGTERM));
        terminate(&mut child).unwrap();
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_child_is_killed_when_the_thread_that_started_it_ends() {
        let starter = std::thread::spawn(|| {
            let mut command = Command::new("sleep");
            bind_to_parent(command.arg("1000"));
            command.spawn().unwrap()
        });
        let mut child = starter.join().unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
    }
}
