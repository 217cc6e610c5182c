//! Closes the standard descriptors, as daemons do, and checks what gets their numbers.

use std::net::TcpListener;
use std::os::fd::AsRawFd;

use raft_fork::{File, ForkGuard, Process};

/// Runs in a child, because it closes the descriptors with which tests report.
#[test]
fn no_file_or_socket_gets_the_number_of_a_closed_standard_descriptor() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("log");
    let parent = Process::here();
    // SAFETY: the child ends with `_exit`, and no other thread of this program holds a lock meanwhile.
    let child = unsafe { libc::fork() };
    if child == 0 {
        // SAFETY: nothing below prints.
        unsafe {
            for descriptor in 0..3 {
                libc::close(descriptor);
            }
        }
        let file = File::create(&path).map_or(-1, |file| file.as_raw_fd());
        let opening = ForkGuard::begin();
        let socket = TcpListener::bind("127.0.0.1:0").map_or(-1, |socket| socket.as_raw_fd());
        drop(opening);
        let fine = file > 2 && socket > 2 && !parent.is_here() && Process::here().is_here();
        // SAFETY: this ends the child at once.
        unsafe { libc::_exit(i32::from(!fine)) };
    }
    let mut status = 0;
    // SAFETY: this waits for the child above and writes to `status`.
    assert_eq!(unsafe { libc::waitpid(child, &raw mut status, 0) }, child);
    assert_eq!(status, 0, "the child's file or socket has a standard descriptor");
    assert!(parent.is_here());
}
