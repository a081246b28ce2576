//! The ports of the nodes. They are chosen before the nodes start, and stay the same when a node starts again.

use std::io;
use std::net::Ipv4Addr;

use anyhow::{Context, bail};
use tokio::net::TcpSocket;

/// A port on loopback.
///
/// On Linux, a bound socket that does not listen keeps the kernel from giving the port to others, while a node can
/// still listen on it, and clients of a killed node are refused. Other systems would refuse the node, so there the port
/// is free while its node is down.
pub(super) struct Port {
    pub(super) number: u16,
    _reservation: Option<TcpSocket>,
}

/// The ports of one node.
pub(super) struct NodePorts {
    pub(super) broker: Port,
    pub(super) controller: Port,
}

/// Reserves the ports of `node_count` nodes. The brokers get `first` and the next ones, or free ones if it is 0.
pub(super) fn reserve(first: u16, node_count: u8) -> anyhow::Result<Vec<NodePorts>> {
    let mut brokers = Vec::new();
    for index in 0..u16::from(node_count) {
        let number = if first == 0 {
            Some(0)
        } else {
            first.checked_add(index)
        };
        let number = number
            .with_context(|| format!("--port {first} leaves no ports for {node_count} nodes"))?;
        match bind(number) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                bail!(
                    "port {number} is in use: choose another one with --port, or free ones with --port 0"
                )
            }
            port => brokers.push(port.with_context(|| format!("cannot use port {number}"))?),
        }
    }

    let with_controller = |broker| {
        Ok(NodePorts {
            broker,
            controller: bind(0).context("there is no free port")?,
        })
    };

    let mut all = brokers
        .into_iter()
        .map(with_controller)
        .collect::<anyhow::Result<Vec<_>>>()?;

    if dohle_seams::os::is_portable() {
        for ports in &mut all {
            ports.broker._reservation = None;
            ports.controller._reservation = None;
        }
    }

    Ok(all)
}

fn bind(number: u16) -> io::Result<Port> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, number).into())?;
    Ok(Port {
        number: socket.local_addr()?.port(),
        _reservation: Some(socket),
    })
}
