//! Forks this process while it opens and closes descriptors, and checks which ones the children have.

use std::fs::OpenOptions;
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use raft_fork::{File, ForkGuard};

const DESCRIPTORS: RawFd = 1024;

fn is_open(descriptor: RawFd) -> bool {
    // SAFETY: this only reads flags, and accepts any number.
    unsafe { libc::fcntl(descriptor, libc::F_GETFD) != -1 }
}

/// Forks, and returns the first descriptor that the child considers wrong, if any.
fn objection(objects: impl Fn(RawFd) -> bool) -> Option<RawFd> {
    // SAFETY: the child only checks descriptors and ends. It takes no lock and allocates no memory.
    let child = unsafe { libc::fork() };
    assert_ne!(child, -1, "fork: {}", std::io::Error::last_os_error());
    if child == 0 {
        let found = (0..DESCRIPTORS).find(|descriptor| objects(*descriptor));
        // SAFETY: this ends the child at once. The exit status has only one byte, so it contains only a part
        // of the number.
        unsafe { libc::_exit(found.map_or(0, |descriptor| (descriptor % 255) + 1)) };
    }
    let mut status = 0;
    // SAFETY: this waits for the child above and writes to `status`.
    assert_eq!(unsafe { libc::waitpid(child, &raw mut status, 0) }, child);
    assert!(libc::WIFEXITED(status), "the child ended with status {status}");
    Some(libc::WEXITSTATUS(status)).filter(|code| *code != 0).map(|code| code - 1)
}

fn listen() -> TcpListener {
    let opening = ForkGuard::begin();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    opening.note(&listener);
    listener
}

/// This is a single test, because each child sees all descriptors of the process.
#[test]
fn forked_children_keep_only_the_programs_descriptors() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| directory.path().join(name);
    let own = std::fs::File::create(path("own")).expect("created");
    let before: Vec<bool> = (0..DESCRIPTORS).map(is_open).collect();
    let has_changed = |descriptor: RawFd| is_open(descriptor) != before[descriptor as usize];

    let listener = listen();
    let file = File::create(path("ours")).expect("created");
    file.try_lock().expect("nobody else has it");
    assert!(is_open(listener.as_raw_fd()) && is_open(file.as_raw_fd()));
    assert_eq!(objection(has_changed), None, "a child has a copy, or lacks one");
    let again = OpenOptions::new().write(true).open(path("ours")).expect("there");
    again.try_lock().expect_err("the parent still has the lock");
    drop(again);

    // The program reuses the numbers of the library's descriptors.
    let numbers = [listener.as_raw_fd(), file.as_raw_fd()];
    drop((listener, file));
    let reused = numbers.map(|number| {
        // SAFETY: the number is free, and belongs to the copy from now on.
        unsafe {
            assert_eq!(libc::dup2(own.as_raw_fd(), number), number);
            OwnedFd::from_raw_fd(number)
        }
    });
    assert_eq!(
        objection(|number| numbers.contains(&number) && !is_open(number)),
        None,
        "it was the program's"
    );
    drop(reused);

    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for n in 0..3 {
            let stop = &stop;
            let path = path(&format!("busy-{n}"));
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let listener = listen();
                    let _file = File::create(&path).expect("created");
                    let opening = ForkGuard::begin();
                    let stream =
                        TcpStream::connect(listener.local_addr().expect("bound")).expect("connected");
                    opening.note(&stream);
                    drop(opening);
                    thread::sleep(Duration::from_micros(200));
                }
            });
        }
        let found: Vec<RawFd> = (0..300).filter_map(|_| objection(has_changed)).collect();
        stop.store(true, Ordering::Relaxed);
        assert_eq!(found, [], "children had copies of descriptors that were being opened or closed");
    });
}
