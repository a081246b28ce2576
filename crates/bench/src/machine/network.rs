//! An isolated network for the benchmark: a namespace with only a loopback interface and the same congestion control
//! for all servers. If BBR is the default, it doubles the cost of loopback and hides all differences.

use std::fs;

use anyhow::{Context, Result};
use nix::sched::{CloneFlags, unshare};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, recv, sendto, socket};

const CONGESTION_CONTROL: &str = "/proc/sys/net/ipv4/tcp_congestion_control";
const WANTED: &str = "reno";
const LOOPBACK_INDEX: u32 = 1;

/// Moves this process and its future children into a network namespace of their own, if permitted, and selects reno.
/// Returns a description of the network for the report. Must be called before other threads are started.
///
/// # Errors
/// If the namespace was created, but its loopback interface cannot be brought up.
pub(crate) fn isolate() -> Result<String> {
    if let Err(error) = unshare(CloneFlags::CLONE_NEWNET) {
        return Ok(format!(
            "the host's namespace (unshare: {error}), {}",
            congestion_control()
        ));
    }

    bring_loopback_up().context("bring up loopback in the new network namespace")?;

    let refused = fs::write(CONGESTION_CONTROL, WANTED).err();
    let refused = refused.map_or_else(String::new, |error| format!(" ({WANTED}: {error})"));
    Ok(format!(
        "a separate namespace, {}{refused}",
        congestion_control()
    ))
}

/// Returns a warning if the network with this description may distort the figures.
pub(crate) fn warning(description: &str) -> Option<String> {
    (!description.ends_with(&format!(", {WANTED}"))).then(|| {
        format!("the network is {description}. The published figures are of {WANTED}, which needs root; BBR hides most differences")
    })
}

fn congestion_control() -> String {
    fs::read_to_string(CONGESTION_CONTROL)
        .map_or_else(|error| error.to_string(), |name| name.trim().to_owned())
}

/// Equivalent to `ip link set lo up`.
fn bring_loopback_up() -> Result<()> {
    // Protocol 0 is NETLINK_ROUTE.
    let netlink = socket(AddressFamily::NETLINK, SocketType::RAW, None)?;
    sendto(
        &netlink,
        &set_link_up(LOOPBACK_INDEX),
        SendFlags::empty(),
        &SocketAddrNetlink::new(0, 0),
    )?;

    let mut answer = [0; 256];
    let (_, size) = recv(&netlink, &mut answer[..], RecvFlags::empty())?;

    // The answer is an error message: a 16-byte header followed by 0 or a negative errno.
    anyhow::ensure!(size >= 20, "the netlink response is truncated");

    let code = i32::from_ne_bytes(answer[16..20].try_into()?);
    if code != 0 {
        return Err(std::io::Error::from_raw_os_error(-code).into());
    }

    Ok(())
}

/// Builds an RTM_NEWLINK message that sets IFF_UP and requests an acknowledgement (rtnetlink(7)).
fn set_link_up(index: u32) -> Vec<u8> {
    const RTM_NEWLINK: u16 = 16;
    const NLM_F_REQUEST_AND_ACK: u16 = 1 | 4;
    const IFF_UP: u32 = 1;

    let mut message = Vec::with_capacity(32);
    message.extend(32_u32.to_ne_bytes());
    message.extend(RTM_NEWLINK.to_ne_bytes());
    message.extend(NLM_F_REQUEST_AND_ACK.to_ne_bytes());

    // Sequence number and sender. They are followed by family and padding, type, index, flags, and the mask of flags to
    // change.
    message.extend([0; 8]);
    message.extend([0; 4]);
    message.extend(index.to_ne_bytes());
    message.extend(IFF_UP.to_ne_bytes());
    message.extend(IFF_UP.to_ne_bytes());

    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_length_matches_its_header() {
        let message = set_link_up(1);
        assert_eq!(message.len(), 32);
        assert_eq!(message[..4], 32_u32.to_ne_bytes());
        assert_eq!(message[20..24], 1_u32.to_ne_bytes());
    }
}
