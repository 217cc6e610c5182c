//! What only Linux can do. `linux` and `portable` have the same functions. All other code of this crate is
//! the same on every Unix.

#[cfg(target_os = "linux")]
mod linux;
// Linux compiles it too, and uses a part of it.
#[cfg_attr(target_os = "linux", allow(dead_code, unreachable_pub))]
mod portable;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use portable::*;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use socket2::SockRef;

    #[test]
    fn a_file_gets_its_room() {
        for allocate in [super::allocate, super::portable::allocate] {
            let file = tempfile::tempfile().unwrap();
            allocate(&file, 1 << 20).unwrap();
            let room = std::os::unix::fs::MetadataExt::blocks(&file.metadata().unwrap()) * 512;
            assert!(room >= 1 << 20, "{room} bytes");
        }
    }

    #[test]
    fn a_connection_takes_the_limits() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        super::limit_unsent(&SockRef::from(&stream), 4096).unwrap();
        super::set_user_timeout(&SockRef::from(&stream), Duration::from_secs(1)).unwrap();
    }
}
