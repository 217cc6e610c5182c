//! Any Unix. What is not possible there does nothing.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::net::SocketAddr;
use std::time::Duration;

use socket2::SockRef;

/// Fills an empty file with zeros, so that its blocks are allocated.
pub fn allocate(mut file: &File, size: u64) -> io::Result<()> {
    let copied = io::copy(&mut io::repeat(0).take(size), &mut file)?;
    if copied < size { Err(ErrorKind::WriteZero.into()) } else { Ok(()) }
}

/// Slow readers can take up as much of the kernel's memory as its own limit allows.
pub fn limit_unsent(_: &SockRef<'_>, _: u32) -> io::Result<()> {
    Ok(())
}

/// After a network partition, a connection may wait for the next retransmission.
pub fn set_user_timeout(_: &SockRef<'_>, _: Duration) -> io::Result<()> {
    Ok(())
}

/// Nothing portable tells how much memory the process uses now.
pub fn resident_bytes() -> Option<u64> {
    None
}

/// Nothing portable tells who listens.
pub fn listener(_: SocketAddr) -> Option<u32> {
    None
}
