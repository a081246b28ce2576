//! Networks in CIDR notation as the hosts of ACLs, in the forms that Kafka accepts.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// An IPv4 or IPv6 network, such as `10.0.0.0/8`. Networks are ordered by the length of their prefix first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr {
    pub(crate) prefix_bits: u8,
    /// The bits after the prefix are zero.
    first: IpAddr,
}

impl Cidr {
    /// The network around an address. `None` if the address has fewer bits than the prefix.
    pub(crate) fn around(address: IpAddr, prefix_bits: u8) -> Option<Self> {
        let host_bits = |all: u32| all.checked_sub(prefix_bits.into());
        let first = match address {
            IpAddr::V4(address) => {
                let mask = u32::MAX
                    .checked_shl(host_bits(Ipv4Addr::BITS)?)
                    .unwrap_or(0);
                Ipv4Addr::from_bits(address.to_bits() & mask).into()
            }
            IpAddr::V6(address) => {
                let mask = u128::MAX
                    .checked_shl(host_bits(Ipv6Addr::BITS)?)
                    .unwrap_or(0);
                Ipv6Addr::from_bits(address.to_bits() & mask).into()
            }
        };

        Some(Self { prefix_bits, first })
    }

    /// A bound that precedes all networks with a prefix of at least this length.
    pub(crate) fn lowest(prefix_bits: u8) -> Self {
        Self {
            prefix_bits,
            first: Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

/// Why a text names no network. The messages are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CidrError {
    /// This text, or this address in it, has another form.
    #[error("Could not parse [{0}]")]
    Malformed(String),
    /// A number in an IPv4 network is too large.
    #[error("Value [{value}] not in range [0,{max}]")]
    OutOfRange {
        /// A part of the address, or the length of the prefix.
        value: u16,
        /// The largest valid number.
        max: u8,
    },
    /// The prefix length of this IPv6 network is not a number.
    #[error("Could not parse [{0}] - invalid prefix length")]
    MalformedPrefix(String),
    /// The prefix length of this IPv6 network is negative or too large.
    #[error("Could not parse [{0}] - prefix length must be between 0 and 128")]
    PrefixOutOfRange(String),
    /// This is an IPv4 address in the notation of IPv6.
    #[error("Could not parse [{0}] - not an IPv6 address")]
    Ipv4Mapped(String),
}

/// Parses a network. The address may be any in the network.
impl FromStr for Cidr {
    type Err = CidrError;

    fn from_str(text: &str) -> Result<Self, CidrError> {
        let Some((address, prefix)) = text.split_once('/') else {
            return Err(CidrError::Malformed(text.to_owned()));
        };

        if text.contains(':') {
            ipv6(address, prefix, text)
        } else {
            ipv4(address, prefix, text)
        }
    }
}

/// Parses an IPv4 network. Unlike Rust's parser, Kafka's takes leading zeros for decimal digits.
fn ipv4(address: &str, prefix: &str, text: &str) -> Result<Cidr, CidrError> {
    let number = |digits: &str, length_max: usize| {
        let is_plain =
            digits.len() <= length_max && digits.bytes().all(|byte| byte.is_ascii_digit());
        if is_plain {
            digits.parse::<u16>().ok()
        } else {
            None
        }
    };
    let parts: Option<Vec<u16>> = address.split('.').map(|part| number(part, 3)).collect();
    let (Some(&[a, b, c, d]), Some(prefix)) = (parts.as_deref(), number(prefix, 2)) else {
        return Err(CidrError::Malformed(text.to_owned()));
    };

    let too_large = |value: u16, max: u8| CidrError::OutOfRange { value, max };
    let byte = |value: u16| u8::try_from(value).map_err(|_| too_large(value, u8::MAX));
    let address = Ipv4Addr::new(byte(a)?, byte(b)?, byte(c)?, byte(d)?);
    Cidr::around(address.into(), byte(prefix)?).ok_or_else(|| too_large(prefix, 32))
}

fn ipv6(address: &str, prefix: &str, text: &str) -> Result<Cidr, CidrError> {
    let prefix: i32 = prefix
        .parse()
        .map_err(|_| CidrError::MalformedPrefix(text.to_owned()))?;
    let too_long = || CidrError::PrefixOutOfRange(text.to_owned());
    let prefix = u8::try_from(prefix).map_err(|_| too_long())?;

    let plain = address
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(address);
    let parsed: Ipv6Addr = plain
        .parse()
        .map_err(|_| CidrError::Malformed(address.to_owned()))?;

    // Clients with such addresses count as IPv4 clients, so the network would match none.
    if parsed.to_ipv4_mapped().is_some() {
        return Err(CidrError::Ipv4Mapped(address.to_owned()));
    }

    Cidr::around(parsed.into(), prefix).ok_or_else(too_long)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_address_in_a_network_names_it() {
        for (first, other) in [
            ("10.0.0.0/8", "010.1.2.3/08"),
            ("0.0.0.0/0", "255.255.255.255/0"),
            ("2001:db8::/32", "[2001:0db8:0:0:0:0:0:1]/32"),
            ("::/0", "fe80::1/0"),
        ] {
            assert_eq!(first.parse::<Cidr>().unwrap(), other.parse().unwrap());
        }

        assert_ne!("10.0.0.1/32".parse::<Cidr>(), "10.0.0.0/32".parse());
        assert_ne!("::1/128".parse::<Cidr>(), "::/128".parse());
    }

    #[test]
    fn malformed_networks_are_refused_with_the_reason() {
        for (text, reason) in [
            ("10.0.0/8", "Could not parse [10.0.0/8]"),
            ("10.0.0.0/", "Could not parse [10.0.0.0/]"),
            ("10.0.0.0/+8", "Could not parse [10.0.0.0/+8]"),
            ("example.org/8", "Could not parse [example.org/8]"),
            ("10.0.0.256/8", "Value [256] not in range [0,255]"),
            ("10.0.0.0/33", "Value [33] not in range [0,32]"),
            ("::/x", "Could not parse [::/x] - invalid prefix length"),
            (
                "::/129",
                "Could not parse [::/129] - prefix length must be between 0 and 128",
            ),
            ("2001:::/32", "Could not parse [2001:::]"),
            (
                "::ffff:10.0.0.0/104",
                "Could not parse [::ffff:10.0.0.0] - not an IPv6 address",
            ),
        ] {
            assert_eq!(text.parse::<Cidr>().unwrap_err().to_string(), reason);
        }
    }
}
