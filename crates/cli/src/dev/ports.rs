//! The ports of the nodes. They are chosen before the nodes start, and stay the same when a node starts again.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, bail};
use tokio::net::TcpSocket;

/// A port that is kept for a node.
///
/// On Linux, a bound socket that does not listen keeps the kernel from giving the port to others, while a node can
/// still listen on it, and clients of a killed node are refused. Other systems would refuse the node, so there the port
/// is free while its node is down.
pub(super) struct Port {
    pub(super) number: u16,
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Lets a node listen on the port. To be called once all ports are chosen, or one could be chosen twice.
    pub(super) fn share(&mut self) {
        if dohle_seams::os::is_portable() {
            self._reservation = None;
        }
    }
}

/// Reserves a port for each node: `first` and the next ones, or free ones if it is 0.
pub(super) fn reserve_row(ip: IpAddr, first: u16, node_count: u8) -> anyhow::Result<Vec<Port>> {
    let mut ports = Vec::new();
    for index in 0..u16::from(node_count) {
        let number = if first == 0 {
            Some(0)
        } else {
            first.checked_add(index)
        };
        let number = number
            .with_context(|| format!("--port {first} leaves no ports for {node_count} nodes"))?;
        match bind(ip, number) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                bail!(
                    "port {number} is in use: choose another one with --port, or free ones with --port 0"
                )
            }
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                bail!("--listen: {ip} is no address of this machine")
            }
            port => ports.push(port.with_context(|| format!("cannot use port {number}"))?),
        }
    }

    Ok(ports)
}

/// Reserves a free port on loopback.
pub(super) fn reserve_any() -> anyhow::Result<Port> {
    bind(Ipv4Addr::LOCALHOST.into(), 0).context("there is no free port")
}

fn bind(ip: IpAddr, number: u16) -> io::Result<Port> {
    let socket = match ip {
        IpAddr::V4(_) => TcpSocket::new_v4()?,
        IpAddr::V6(_) => TcpSocket::new_v6()?,
    };

    socket.set_reuseaddr(true)?;
    socket.bind((ip, number).into())?;
    Ok(Port {
        number: socket.local_addr()?.port(),
        _reservation: Some(socket),
    })
}
