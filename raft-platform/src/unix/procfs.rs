//! Reads what Linux reports about processes in `/proc`.

use std::fs;
use std::net::{IpAddr, SocketAddr};

/// Returns how many bytes of this process are in memory.
pub(super) fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let size = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(size.trim().parse::<u64>().ok()? << 10)
}

/// Returns the id of this process, its parent, or another child of that with the same program, if that
/// process listens on the address.
pub(super) fn listener(address: SocketAddr) -> Option<u32> {
    let sockets: Vec<String> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| {
            table.lines().filter_map(|line| conflicting_inode(line, address)).collect::<Vec<_>>()
        })
        .map(|inode| format!("socket:[{inode}]"))
        .collect();
    let listens = |id: &u32| {
        let descriptors = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
        let mut targets = descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
        targets.any(|target| sockets.iter().any(|socket| target.as_os_str() == socket.as_str()))
    };
    let own = std::process::id();
    let parent = std::os::unix::process::parent_id();
    [own, parent].into_iter().chain(siblings(own, parent)).find(listens)
}

/// Returns the other children of the parent, if it runs the same program as this process and as they. Web
/// servers start their workers like this.
fn siblings(own: u32, parent: u32) -> impl Iterator<Item = u32> {
    let runs = |id: u32| fs::read_link(format!("/proc/{id}/exe")).ok();
    let program = runs(parent).filter(|program| runs(own).as_ref() == Some(program));
    let processes = program.is_some().then(|| fs::read_dir("/proc").ok()).flatten();
    let names = processes.into_iter().flatten().flatten().map(|process| process.file_name());
    let ids = names.filter_map(|name| name.to_str()?.parse::<u32>().ok());
    ids.filter(move |id| *id != own && parent_of(*id) == Some(parent) && runs(*id) == program)
}

/// Reads a process's parent. proc(5) describes the line; the program's name before it can contain anything.
fn parent_of(id: u32) -> Option<u32> {
    let line = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    line.rsplit_once(')')?.1.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// Returns the inode of a socket if it prevents others from listening on the address. proc(5) describes the
/// line.
fn conflicting_inode(line: &str, address: SocketAddr) -> Option<String> {
    const LISTENS: &str = "0A";
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let [_, taken, _, LISTENS, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    let (ip, port) = taken.split_once(':')?;
    let everywhere = |ip: &str| ip.bytes().all(|digit| digit == b'0');
    let wanted = hexadecimal(address.ip());
    let same_ip = ip == wanted || everywhere(ip) || everywhere(&wanted);
    (same_ip && u16::from_str_radix(port, 16) == Ok(address.port())).then(|| inode.to_owned())
}

/// Writes an address as the kernel does: in words of the processor's byte order.
fn hexadecimal(ip: IpAddr) -> String {
    let octets = match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words = octets.as_chunks().0.iter().map(|word| u32::from_ne_bytes(*word));
    words.map(|word| format!("{word:08X}")).collect()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn this_process_is_found_where_it_is_in_the_way() {
        for (listens, wanted) in [
            ("127.0.0.1:0", "127.0.0.1"),
            ("127.0.0.1:0", "0.0.0.0"),
            ("0.0.0.0:0", "127.0.0.1"),
            ("[::1]:0", "::1"),
            ("[::]:0", "127.0.0.1"),
        ] {
            let Ok(socket) = TcpListener::bind(listens) else {
                assert!(listens.starts_with('['), "only IPv6 may be missing");
                continue;
            };
            let port = socket.local_addr().unwrap().port();
            let holder = |ip: &str| listener(SocketAddr::new(ip.parse().unwrap(), port));
            assert_eq!(holder(wanted), Some(std::process::id()), "{listens} and {wanted}");
            assert_eq!(holder("127.0.0.2").is_some(), !listens.contains('1'), "{listens}");
            drop(socket);
            assert_eq!(holder(wanted), None);
        }
    }
}
