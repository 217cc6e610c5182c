//! The registry of descriptors that forked children close.

use std::os::fd::RawFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

#[cfg(target_os = "linux")]
pub(crate) use cookie as assign_cookie;
#[cfg(not(target_os = "linux"))]
pub(crate) use marker::{assign_cookie, cookie};

/// The number of descriptors in a page of the list.
const PAGE_LEN: usize = 4096;
/// By default, a process on Linux can have at most 2^20 descriptors.
const PAGE_COUNT: usize = (1 << 20) / PAGE_LEN;

/// Contains 0, [`FILE`] or the cookie of a socket for each descriptor. Pages are created when they are
/// needed.
static REGISTRY: [OnceLock<Box<[AtomicU64]>>; PAGE_COUNT] = [const { OnceLock::new() }; PAGE_COUNT];

/// Marks a file. Cookies start at 1 and increase.
pub(crate) const FILE: u64 = u64::MAX;

/// Adds an open descriptor.
pub(crate) fn register(descriptor: RawFd, mark: u64) {
    let Ok(number) = usize::try_from(descriptor) else { return };
    if let Some(page) = REGISTRY.get(number / PAGE_LEN) {
        let page = page.get_or_init(|| (0..PAGE_LEN).map(|_| AtomicU64::new(0)).collect());
        page[number % PAGE_LEN].store(mark, Ordering::Release);
    }
}

/// Removes a file. Returns whether the list contained it.
pub(crate) fn unregister_file(descriptor: RawFd) -> bool {
    let number = usize::try_from(descriptor).unwrap_or(usize::MAX);
    let Some(page) = REGISTRY.get(number / PAGE_LEN) else { return true };
    let Some(page) = page.get() else { return false };
    page[number % PAGE_LEN].compare_exchange(FILE, 0, Ordering::AcqRel, Ordering::Acquire).is_ok()
}

/// Closes all registered descriptors. This runs in a forked child, so only async-signal-safe calls are
/// allowed, and no locks.
pub(crate) fn close_all() {
    for (page, first) in REGISTRY.iter().zip((0..).step_by(PAGE_LEN)) {
        let Some(page) = page.get() else { continue };
        for (mark, descriptor) in page.iter().zip(first..) {
            let mark = mark.swap(0, Ordering::AcqRel);
            // A registered socket may have been closed long ago, and its number reused by the program.
            if mark == FILE || mark != 0 && cookie(descriptor) == Some(mark) {
                // SAFETY: the descriptor belongs to a node or client. Their threads do not exist in this
                // process, and their handles close nothing here.
                unsafe { libc::close(descriptor) };
            }
        }
    }
}

/// Returns a number that the kernel gives to only one socket, or `None` if the descriptor is not a socket.
#[cfg(target_os = "linux")]
pub(crate) fn cookie(descriptor: RawFd) -> Option<u64> {
    let mut cookie = 0_u64;
    let mut size = size_of::<u64>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `size` bytes to `cookie`, and writes `size` itself. It accepts any
    // descriptor.
    let status = unsafe {
        let cookie = &raw mut cookie;
        let size = &raw mut size;
        libc::getsockopt(descriptor, libc::SOL_SOCKET, libc::SO_COOKIE, cookie.cast(), size)
    };
    (status == 0 && cookie != 0).then_some(cookie)
}

/// Other systems have no cookies. An unusual receive timeout marks the registered sockets instead. It has no
/// effect on them, because they never block.
#[cfg(any(test, not(target_os = "linux")))]
mod marker {
    use std::os::fd::RawFd;

    const SECONDS: u16 = 31_337;
    const SIZE: libc::socklen_t = size_of::<libc::timeval>() as libc::socklen_t;

    pub(crate) fn assign_cookie(descriptor: RawFd) -> Option<u64> {
        let timeout = libc::timeval { tv_sec: SECONDS.into(), tv_usec: 0 };
        let timeout = (&raw const timeout).cast();
        // SAFETY: the kernel reads `SIZE` bytes. It accepts any descriptor.
        unsafe { libc::setsockopt(descriptor, libc::SOL_SOCKET, libc::SO_RCVTIMEO, timeout, SIZE) };
        cookie(descriptor)
    }

    pub(crate) fn cookie(descriptor: RawFd) -> Option<u64> {
        let mut timeout = libc::timeval { tv_sec: 0, tv_usec: 0 };
        let mut size = SIZE;
        let place = (&raw mut timeout).cast();
        // SAFETY: the kernel writes at most `size` bytes, and `size` itself. It accepts any descriptor.
        unsafe { libc::getsockopt(descriptor, libc::SOL_SOCKET, libc::SO_RCVTIMEO, place, &raw mut size) };
        (timeout.tv_sec == SECONDS.into()).then_some(SECONDS.into())
    }

    #[test]
    fn only_a_marked_socket_has_a_cookie() {
        use std::os::fd::AsRawFd as _;

        let [ours, theirs] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let assigned = assign_cookie(ours.as_raw_fd());
        assert!(assigned.is_some());
        assert_eq!([cookie(ours.as_raw_fd()), cookie(theirs.as_raw_fd())], [assigned, None]);
        assert_eq!(assign_cookie(tempfile::tempfile().unwrap().as_raw_fd()), None);
    }
}
