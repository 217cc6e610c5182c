//! Reads what Linux reports about processes in `/proc`.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// Returns how many bytes of this process are in memory.
pub(super) fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let size = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(size.trim().parse::<u64>().ok()? << 10)
}

/// Returns the id of this process, its parent, or another child of that with the same program, if that
/// process listens on the address.
pub(super) fn listener(address: SocketAddr) -> Option<u32> {
    let own = std::process::id();
    let parent = std::os::unix::process::parent_id();
    find_listener(address, [own, parent].into_iter().chain(siblings(own, parent))).map(|(id, _)| id)
}

/// Returns any process that listens on the address, and its open files.
pub(super) fn listener_with_files(address: SocketAddr) -> Option<(u32, Vec<PathBuf>)> {
    find_listener(address, process_ids())
}

fn find_listener(address: SocketAddr, mut ids: impl Iterator<Item = u32>) -> Option<(u32, Vec<PathBuf>)> {
    let sockets: Vec<String> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| {
            table.lines().filter_map(|line| conflicting_inode(line, address)).collect::<Vec<_>>()
        })
        .map(|inode| format!("socket:[{inode}]"))
        .collect();
    ids.find_map(|id| {
        let descriptors = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
        let files: Vec<_> =
            descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok()).collect();
        let listens =
            files.iter().any(|file| sockets.iter().any(|socket| file.as_os_str() == socket.as_str()));
        listens.then_some((id, files))
    })
}

/// Returns the other children of the parent, if it runs the same program as this process and as they. Web
/// servers start their workers like this.
fn siblings(own: u32, parent: u32) -> impl Iterator<Item = u32> {
    let runs = |id: u32| fs::read_link(format!("/proc/{id}/exe")).ok();
    let program = runs(parent).filter(|program| runs(own).as_ref() == Some(program));
    let ids = program.is_some().then(process_ids).into_iter().flatten();
    ids.filter(move |id| {
        *id != own && stat(*id).is_some_and(|stat| stat.parent == parent) && runs(*id) == program
    })
}

/// Lists all processes. Lists none if `/proc` belongs to another PID namespace.
pub(super) fn process_ids() -> impl Iterator<Item = u32> {
    let own = std::process::id().to_string();
    let is_ours = fs::read_link("/proc/self").is_ok_and(|id| id.as_os_str() == own.as_str());
    let entries = fs::read_dir("/proc").ok().filter(|_| is_ours).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Lists the children of this process. Returns `None` if the system does not, or if `/proc` belongs to
/// another PID namespace.
pub(super) fn children() -> Option<Vec<u32>> {
    let own = std::process::id();
    // The main thread adopts orphans.
    let list = fs::read_to_string(format!("/proc/self/task/{own}/children")).ok()?;
    Some(list.split_ascii_whitespace().filter_map(|id| id.parse().ok()).collect())
}

/// Fields of `/proc/PID/stat`.
pub(super) struct Stat {
    pub(super) parent: u32,
    /// In clock ticks since boot.
    pub(super) start_time: u64,
    pub(super) has_exited: bool,
}

/// proc(5) describes the line. The program's name in it can contain anything.
pub(super) fn stat(id: u32) -> Option<Stat> {
    let line = fs::read(format!("/proc/{id}/stat")).ok()?;
    let line = String::from_utf8_lossy(&line);
    let fields: Vec<&str> = line.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let [state, parent, .., threads, _, start_time] = *fields.get(..20)? else { return None };
    // The state is that of the main thread, which can exit before the others.
    let has_exited = state == "Z" && threads == "1";
    Some(Stat { parent: parent.parse().ok()?, start_time: start_time.parse().ok()?, has_exited })
}

/// Whether a process ignores SIGINT. Returns true if that is unknown.
pub(super) fn ignores_interrupt(id: u32) -> bool {
    let status = fs::read(format!("/proc/{id}/status")).unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let ignored =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_none_or(|signals| signals & (1 << (libc::SIGINT - 1)) != 0)
}

/// Whether a process was started with this `NAME=VALUE` in its environment.
pub(super) fn has_variable(id: u32, variable: &str) -> bool {
    let environment = fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
    environment.split(|byte| *byte == 0).any(|entry| entry == variable.as_bytes())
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
    fn the_process_that_holds_a_port_is_found() {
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
