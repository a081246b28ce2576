//! The name and the addresses of this machine.

use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;

use dohle_seams::Disk;

/// The name of this machine, with its domain if `/etc/hosts` has that. `None` if it has none. Blocks.
pub(crate) fn name(disk: &dyn Disk) -> Option<String> {
    let name = rustix::system::uname()
        .nodename()
        .to_str()
        .ok()
        .filter(|name| !name.is_empty())?
        .to_owned();

    let hosts = disk
        .read_to_end(Path::new("/etc/hosts"))
        .unwrap_or_default();
    Some(with_domain(&name, &String::from_utf8_lossy(&hosts)).to_owned())
}

/// Whether a name or an address leads to this machine. Blocks.
pub(crate) fn is_at(host: &str) -> bool {
    let is_own = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    (host, 0)
        .to_socket_addrs()
        .is_ok_and(|mut addresses| addresses.any(|address| is_own(address.ip())))
}

/// The first name in the line of `/etc/hosts` that has `name`, if it adds a domain. Otherwise `name`.
fn with_domain<'a>(name: &'a str, hosts: &'a str) -> &'a str {
    let names = |line: &'a str| {
        line.split('#')
            .next()
            .unwrap_or_default()
            .split_whitespace()
            .skip(1)
    };

    let canonical = hosts
        .lines()
        .find(|line| names(line).any(|it| it == name))
        .and_then(|line| names(line).next());

    canonical
        .filter(|it| {
            it.strip_prefix(name)
                .is_some_and(|domain| domain.starts_with('.'))
        })
        .unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_gets_its_domain() {
        let hosts =
            "# 10.0.0.9 b1.old b1\n127.0.0.1 localhost b2\n10.0.0.1\tb1.kafka.example b1 # pod\n";
        assert_eq!(
            ["b1", "b2", "b3"].map(|name| with_domain(name, hosts)),
            ["b1.kafka.example", "b2", "b3"]
        );
    }
}
