//! Finds the readable sockets with one system call for all, instead of trying to read each.
//!
//! An agent polls its sockets in turn in each pass, and most of them have nothing to read most of
//! the time. One `epoll` call finds all readable ones. Each socket uses the result of an `epoll`
//! call only once. If a socket is polled again before there is a new result, this poll makes the
//! next call. If the last read of a socket returned as much as was requested, the socket is busy:
//! the next poll reads it without an `epoll` call.
//!
//! The *waker* is an `eventfd` that `epoll` watches together with the sockets. Writing to it ends a
//! wait.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use runtime::Nanos;

use crate::check;

/// Number of sockets whose readiness is tracked. Further sockets have no slot, so each poll reads
/// them.
const SLOTS: u32 = 4_096;
/// Number of readable sockets that one call can report. If more are readable, a pass reads all
/// sockets, and takes so long that even more become readable. So the number is high, except in unit
/// tests, which may not be allowed to open that many sockets.
const EVENTS_MAX: usize = if cfg!(test) { 128 } else { 1_024 };

/// The waker's event data. For a socket, the event data is its slot.
const WAKER: u64 = u64::MAX;

/// The sockets of a network, and which of them are readable.
pub(crate) struct Readiness {
    epoll: OwnedFd,
    /// Readable from [`Readiness::wake`] until [`Readiness::reset_waker`].
    waker: OwnedFd,
    /// Whether a wait has taken a wake, and [`Readiness::has_news`] has not reported this yet.
    is_woken: AtomicBool,
    /// Whether there is a wake that nobody has taken. While no thread sleeps, it is all that a
    /// wake costs. SeqCst, as is `sleepers`: each side writes its own and then reads the other.
    has_wake: AtomicBool,
    sleepers: AtomicUsize,
    /// The slots that no socket has.
    free_slots: Mutex<Vec<u32>>,
    /// For each slot, the number of the last `epoll` call that found its socket readable. Unread
    /// sockets stay readable, so each call reports all of them, whichever thread makes the call.
    ready_at: Box<[AtomicU64]>,
    /// The number of the last `epoll` call that failed or had too many sockets to report. After
    /// such a call, all sockets count as readable.
    all_ready_at: AtomicU64,
    /// Number of `epoll` calls so far.
    epoll_calls: AtomicU64,
}

impl Readiness {
    pub(crate) fn new() -> io::Result<Self> {
        // SAFETY: the call accesses no memory of this process.
        let epoll = check(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) })?;
        // SAFETY: the descriptor is new and has no other owner.
        let epoll = unsafe { OwnedFd::from_raw_fd(epoll) };
        // SAFETY: as above.
        let waker = check(unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) })?;
        // SAFETY: as above.
        let waker = unsafe { OwnedFd::from_raw_fd(waker) };
        add(&epoll, waker.as_raw_fd(), WAKER)?;
        Ok(Self {
            epoll,
            waker,
            is_woken: AtomicBool::new(false),
            has_wake: AtomicBool::new(false),
            sleepers: AtomicUsize::new(0),
            free_slots: Mutex::new((0..SLOTS).rev().collect()),
            ready_at: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
            all_ready_at: AtomicU64::new(0),
            epoll_calls: AtomicU64::new(0),
        })
    }

    /// Watches a socket until it is closed or unregistered.
    pub(crate) fn watch(self: &Arc<Self>, socket: RawFd) -> io::Result<Watch> {
        let slot = self.free_slots().pop().unwrap_or(SLOTS);
        let (readiness, last_used_call) = (Arc::clone(self), u64::MAX);
        let watch = Watch { readiness, slot, last_used_call, is_busy: false, is_dormant: false };
        add(&self.epoll, socket, slot.into())?;
        Ok(watch)
    }

    fn free_slots(&self) -> MutexGuard<'_, Vec<u32>> {
        self.free_slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the kernel which sockets are readable. If there are too many for one call, or the call
    /// fails, all sockets and the waker count as readable. Returns two values: whether a socket or
    /// the waker is readable, and whether the waker is.
    fn call_epoll(&self) -> (bool, bool) {
        let mut events = [MaybeUninit::<libc::epoll_event>::uninit(); EVENTS_MAX];
        let (first, length) = (events.as_mut_ptr(), EVENTS_MAX as libc::c_int);
        let (epoll, no_mask) = (self.epoll.as_raw_fd(), ptr::null::<libc::sigset_t>());
        // Makes the system call directly. The C library's wrapper also makes the thread
        // cancellable, which can take a third of the time of the call. Coracle cancels no threads.
        // SAFETY: the event array is valid for writes of its length, and no mask is given.
        let count = unsafe {
            libc::syscall(libc::SYS_epoll_pwait, epoll, first, length, 0, no_mask, 0_usize)
        };
        let call = self.epoll_calls.load(Ordering::Relaxed) + 1;
        let mut is_woken = false;
        match usize::try_from(count) {
            Ok(count) if count < EVENTS_MAX => {
                for event in &events[..count] {
                    // SAFETY: the kernel has written the first `count` events.
                    let slot = unsafe { event.assume_init() }.u64;
                    is_woken |= slot == WAKER;
                    if let Some(ready_at) = self.ready_at.get(slot as usize) {
                        ready_at.store(call, Ordering::Relaxed);
                    }
                }
            }
            _ => {
                is_woken = true;
                self.all_ready_at.store(call, Ordering::Relaxed);
            }
        }
        // Release: a thread that sees the new number of calls in `should_read` also sees the
        // result.
        self.epoll_calls.fetch_add(1, Ordering::Release);
        (count != 0, is_woken)
    }

    /// Whether any socket is readable, or a call of [`Readiness::wake`] has not been reported yet.
    pub(crate) fn has_news(&self) -> bool {
        let (is_ready, is_woken) = self.call_epoll();
        if is_woken {
            self.reset_waker();
        }
        self.take_wake();
        let was_woken =
            self.is_woken.load(Ordering::Relaxed) && self.is_woken.swap(false, Ordering::Relaxed);
        is_ready || was_woken
    }

    fn take_wake(&self) -> bool {
        let has_wake =
            self.has_wake.load(Ordering::SeqCst) && self.has_wake.swap(false, Ordering::SeqCst);
        if has_wake {
            self.is_woken.store(true, Ordering::Relaxed);
        }
        has_wake
    }

    /// A descriptor that another event loop can watch. That loop counts as asleep for good.
    #[cfg(feature = "tokio")]
    pub(crate) fn share(&self) -> io::Result<OwnedFd> {
        self.sleepers.fetch_add(1, Ordering::SeqCst);
        self.epoll.try_clone()
    }

    /// Ends the current wait. If no thread is waiting, the next wait ends at once.
    pub(crate) fn wake(&self) {
        self.has_wake.store(true, Ordering::SeqCst);
        if self.sleepers.load(Ordering::SeqCst) == 0 {
            return;
        }
        let one = 1_u64;
        // SAFETY: the descriptor is open, and eight bytes are read. A failure means that the
        // counter is full, so that the waker is readable anyway.
        unsafe { libc::write(self.waker.as_raw_fd(), (&raw const one).cast(), size_of::<u64>()) };
    }

    /// Makes the waker unreadable again.
    fn reset_waker(&self) {
        let mut count = 0_u64;
        let (waker, first) = (self.waker.as_raw_fd(), (&raw mut count).cast());
        // SAFETY: the descriptor is open, and eight bytes are valid for a write.
        unsafe { libc::read(waker, first, size_of::<u64>()) };
    }

    /// Sleeps until a socket is readable or [`Readiness::wake`] is called, for at most `span`.
    pub(crate) fn wait(&self, span: Nanos) {
        self.sleepers.fetch_add(1, Ordering::SeqCst);
        if !self.take_wake() {
            self.sleep(span);
            self.take_wake();
        }
        self.sleepers.fetch_sub(1, Ordering::SeqCst);
    }

    /// An epoll descriptor is itself readable when one of its sockets is. Passing it to `ppoll`
    /// allows a timeout in nanoseconds on every kernel, while `epoll_wait` has only milliseconds.
    fn sleep(&self, span: Nanos) {
        let span = span.0.max(0);
        let time = libc::timespec { tv_sec: span / 1_000_000_000, tv_nsec: span % 1_000_000_000 };
        let mut poll =
            libc::pollfd { fd: self.epoll.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: one element, valid for reads and writes; the time is valid for a read. A failure
        // is an interruption, and the wait may end early.
        let ready_count = unsafe { libc::ppoll(&raw mut poll, 1, &raw const time, ptr::null()) };
        // If the waker stayed readable, it would end every wait of a thread that never calls
        // `has_news`.
        if ready_count > 0 {
            self.reset_waker();
        }
    }
}

/// Adds a descriptor to those that an epoll descriptor watches.
fn add(epoll: &OwnedFd, descriptor: RawFd, slot: u64) -> io::Result<()> {
    let mut event = libc::epoll_event { events: libc::EPOLLIN.cast_unsigned(), u64: slot };
    let epoll = epoll.as_raw_fd();
    // SAFETY: both descriptors are open, the event is valid for a read.
    check(unsafe { libc::epoll_ctl(epoll, libc::EPOLL_CTL_ADD, descriptor, &raw mut event) })?;
    Ok(())
}

/// One watched socket.
pub(crate) struct Watch {
    readiness: Arc<Readiness>,
    slot: u32,
    /// Number of the last `epoll` call whose result this socket has used. `u64::MAX` if there was
    /// none: the socket then needs a new call, because earlier calls did not include the socket.
    last_used_call: u64,
    /// Whether the last read may have left datagrams in the socket.
    is_busy: bool,
    /// Whether `epoll` does not watch the socket at present.
    is_dormant: bool,
}

impl Watch {
    /// Whether to read the socket. If another socket has made an `epoll` call, the result of that
    /// call is used once, even if it is old. Datagrams that arrived after that call are found when
    /// this function is called again.
    pub(crate) fn should_read(&mut self) -> bool {
        let readiness = &*self.readiness;
        let Some(ready_at) = readiness.ready_at.get(self.slot as usize) else { return true };
        if self.is_busy || self.is_dormant {
            return true;
        }
        let calls = || readiness.epoll_calls.load(Ordering::Acquire);
        if self.last_used_call == calls() || self.last_used_call == u64::MAX {
            self.last_used_call = calls();
            readiness.call_epoll();
        }
        let last_used_call = std::mem::replace(&mut self.last_used_call, calls());
        let is_new = |call: &AtomicU64| call.load(Ordering::Relaxed) > last_used_call;
        is_new(ready_at) || is_new(&readiness.all_ready_at)
    }

    /// Stops watching a socket that will be closed.
    ///
    /// During an `epoll` call the kernel holds a reference to each socket for a moment. The thread
    /// that makes the call can lose its processor in that moment. If another thread then closed the
    /// last descriptor, the port would stay in use until the first thread runs again. To prevent
    /// this, unregistering waits until the kernel has released its reference.
    pub(crate) fn unregister(&self, socket: RawFd) {
        let epoll = self.readiness.epoll.as_raw_fd();
        // SAFETY: both descriptors are open, and the event is not read. For an unwatched socket the
        // call fails, which does no harm.
        unsafe { libc::epoll_ctl(epoll, libc::EPOLL_CTL_DEL, socket, ptr::null_mut()) };
    }

    /// Stops or resumes watching a socket that stays open. Each poll of a dormant socket reads it.
    pub(crate) fn set_dormant(&mut self, socket: RawFd, is_dormant: bool) {
        if is_dormant {
            self.unregister(socket);
            self.is_dormant = true;
        } else if self.is_dormant {
            self.is_dormant = add(&self.readiness.epoll, socket, self.slot.into()).is_err();
            self.last_used_call = u64::MAX;
        }
    }

    /// Called after a read. `has_more`: datagrams may be left in the socket.
    pub(crate) fn on_read(&mut self, has_more: bool) {
        self.is_busy = has_more;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if self.slot < SLOTS {
            self.readiness.free_slots().push(self.slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    fn watched(readiness: &Arc<Readiness>) -> (UdpSocket, Watch) {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let watch = readiness.watch(socket.as_raw_fd()).unwrap();
        (socket, watch)
    }

    fn epoll_calls(readiness: &Readiness) -> u64 {
        readiness.epoll_calls.load(Ordering::Relaxed)
    }

    #[test]
    fn one_epoll_call_serves_all_sockets_of_a_pass() {
        let readiness = Arc::new(Readiness::new().unwrap());
        let (first, mut first_watch) = watched(&readiness);
        let (_second, mut second_watch) = watched(&readiness);
        first.send_to(&[1], first.local_addr().unwrap()).unwrap();
        assert!(first_watch.should_read() && !second_watch.should_read());
        let before = epoll_calls(&readiness);
        for _ in 0..6 {
            assert!(first_watch.should_read() && !second_watch.should_read());
        }
        assert_eq!(epoll_calls(&readiness), before + 6, "one call in each of the six passes");
        first.recv(&mut [0; 8]).unwrap();
        first_watch.on_read(true);
        assert!(first_watch.should_read(), "the socket may have more datagrams");
        first_watch.on_read(false);
        // The first poll may use the result of an earlier call by the other socket.
        assert!(!first_watch.should_read() || !first_watch.should_read());
    }

    #[test]
    fn a_datagram_is_found_even_if_only_its_socket_is_polled() {
        let readiness = Arc::new(Readiness::new().unwrap());
        let (_silent, mut silent) = watched(&readiness);
        let (socket, mut watch) = watched(&readiness);
        assert!(!silent.should_read() && !watch.should_read());
        socket.send_to(&[1], socket.local_addr().unwrap()).unwrap();
        // The first poll may use an `epoll` result from before the datagram arrived. The second one
        // must not.
        assert!(watch.should_read() || watch.should_read());
    }

    #[test]
    fn a_dormant_socket_is_no_news_until_it_is_watched_again() {
        let readiness = Arc::new(Readiness::new().unwrap());
        let (socket, mut watch) = watched(&readiness);
        watch.set_dormant(socket.as_raw_fd(), true);
        socket.send_to(&[1], socket.local_addr().unwrap()).unwrap();
        assert!(!readiness.has_news() && watch.should_read());
        watch.set_dormant(socket.as_raw_fd(), false);
        assert!(readiness.has_news() && watch.should_read());
    }

    #[test]
    fn has_news_reports_readable_sockets_and_each_wake_once() {
        let readiness = Arc::new(Readiness::new().unwrap());
        let (socket, _watch) = watched(&readiness);
        assert!(!readiness.has_news());
        readiness.wake();
        readiness.call_epoll();
        assert!(readiness.has_news() && !readiness.has_news(), "epoll must not lose the wake");
        let long = Nanos::from_secs(60);
        readiness.wake();
        readiness.wait(long);
        assert!(readiness.has_news() && !readiness.has_news(), "a wait must not lose the wake");
        socket.send_to(&[1], socket.local_addr().unwrap()).unwrap();
        readiness.wait(long);
        assert!(readiness.has_news() && readiness.has_news());
    }

    #[test]
    fn only_readable_sockets_are_read_unless_there_are_too_many_for_one_epoll_call() {
        let readiness = Arc::new(Readiness::new().unwrap());
        let mut all: Vec<_> = (0..200).map(|_| watched(&readiness)).collect();
        assert!(all.iter_mut().all(|(_, watch)| !watch.should_read()));
        for (senders, expected) in [(150..153, 3), (100..200, 100), (50..100, 200)] {
            for (socket, _) in &all[senders] {
                socket.send_to(&[1], socket.local_addr().unwrap()).unwrap();
            }
            readiness.call_epoll();
            let read = all.iter_mut().map(|(_, watch)| usize::from(watch.should_read()));
            assert_eq!(read.sum::<usize>(), expected);
        }
    }

    #[test]
    fn slots_are_reused_and_sockets_without_a_slot_are_always_read() {
        let readiness = Arc::new(Readiness::new().unwrap());
        *readiness.free_slots() = (0..10).rev().collect();
        let mut all: Vec<_> = (0..=10).map(|_| watched(&readiness)).collect();
        let (_socket, mut last) = all.pop().unwrap();
        assert!(last.should_read() && last.should_read());
        drop(all.remove(7));
        assert_eq!(watched(&readiness).1.slot, 7);
        assert!(all.iter_mut().all(|(_, watch)| !watch.should_read()));
    }
}
