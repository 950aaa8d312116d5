//! The host allow list, by name or address.
//!
//! A listed name may resolve to any address. An unlisted name is allowed only if it resolves into a listed range;
//! [`AddressLimit`] enforces that on every connection.

use super::{AccessError, PolicyError};
use crate::host_port;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

/// An entry of `--allow-hosts`: a host pattern and an optional port.
#[derive(Clone, Debug)]
pub struct AllowedHost {
    hosts: HostPattern,
    port: Option<u16>,
}

#[derive(Clone, Debug)]
enum HostPattern {
    /// `*`
    All,
    /// `broker.example`
    Name(String),
    /// `*.example`, without the star.
    Subdomains(String),
    /// `10.0.0.0/8`, or one address.
    Range(AddressRange),
}

/// A CIDR block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AddressRange {
    first: IpAddr,
    bits: u32,
}

/// The IP addresses that a host name may resolve to. The default allows all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressLimit(Option<Arc<[AddressRange]>>);

impl AddressLimit {
    /// Filters resolved addresses down to the allowed ones. Fails if all are forbidden.
    pub(crate) fn filter(&self, host: &str, mut found: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, AccessError> {
        let Some(ranges) = &self.0 else { return Ok(found) };
        let first = found.first().map(SocketAddr::ip);
        found.retain(|address| ranges.iter().any(|range| range.contains(address.ip())));
        match first {
            Some(ip) if found.is_empty() => Err(AccessError::Address { host: host.to_owned(), ip }),
            _ => Ok(found),
        }
    }
}

/// Returns the addresses allowed for a host and port, or `None` if connecting is forbidden.
pub fn limit_of(allowed: &[AllowedHost], host: &str, port: u16) -> Option<AddressLimit> {
    let of_port = || allowed.iter().filter(|of| of.port.is_none_or(|only| only == port)).map(|of| &of.hosts);
    let range = |hosts: &HostPattern| if let HostPattern::Range(range) = hosts { Some(*range) } else { None };
    let ranges: Arc<[AddressRange]> = of_port().filter_map(range).collect();
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    let is_named = match host.parse() {
        Ok(ip) => ranges.iter().any(|range| range.contains(ip)) || of_port().any(|it| matches!(it, HostPattern::All)),
        Err(_) if of_port().any(|hosts| hosts.has_name(&name)) => true,
        Err(_) => return (!ranges.is_empty()).then_some(AddressLimit(Some(ranges))),
    };
    is_named.then(AddressLimit::default)
}

impl HostPattern {
    fn has_name(&self, name: &str) -> bool {
        match self {
            HostPattern::All => true,
            HostPattern::Name(own) => own == name,
            HostPattern::Subdomains(end) => name.len() > end.len() && name.ends_with(end),
            HostPattern::Range(_) => false,
        }
    }
}

impl AddressRange {
    fn contains(&self, ip: IpAddr) -> bool {
        // `::ffff:10.0.0.1` is 10.0.0.1.
        let (differs, width) = match (self.first, ip.to_canonical()) {
            (IpAddr::V4(first), IpAddr::V4(ip)) => (u128::from(first.to_bits() ^ ip.to_bits()), 32),
            (IpAddr::V6(first), IpAddr::V6(ip)) => (first.to_bits() ^ ip.to_bits(), 128),
            _ => return false,
        };
        differs.checked_shr(width - self.bits).unwrap_or(0) == 0
    }
}

impl FromStr for AllowedHost {
    type Err = PolicyError;

    /// Parses a host pattern with an optional port. An IPv6 address with a port needs brackets.
    fn from_str(text: &str) -> Result<AllowedHost, PolicyError> {
        let (hosts, rest) = host_port::split_or_bare_ipv6(text);
        let port = host_port::port_text(rest).map(|port| port.parse().ok().filter(|port: &u16| *port > 0));
        match (pattern(hosts), port) {
            (Some(hosts), None) => Ok(AllowedHost { hosts, port: None }),
            (Some(hosts), Some(Some(port))) => Ok(AllowedHost { hosts, port: Some(port) }),
            _ => Err(PolicyError::Host(text.to_owned())),
        }
    }
}

fn pattern(text: &str) -> Option<HostPattern> {
    if text == "*" {
        return Some(HostPattern::All);
    }
    let (first, bits) = text.split_once('/').map_or((text, None), |(first, bits)| (first, Some(bits)));
    if let Ok(first) = first.parse::<IpAddr>() {
        let first = first.to_canonical();
        let width = if first.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Some(width), |bits| bits.parse().ok().filter(|bits| *bits <= width))?;
        return Some(HostPattern::Range(AddressRange { first, bits }));
    }
    let name = text.strip_prefix('*').unwrap_or(text).trim_end_matches('.').to_ascii_lowercase();
    let is_name = name.chars().all(|char| matches!(char, '-' | '_' | '.') || char.is_alphanumeric());
    if !is_name || name.trim_matches('.').is_empty() {
        None
    } else if text.starts_with("*.") {
        Some(HostPattern::Subdomains(name))
    } else if text.starts_with(['*', '.']) {
        None
    } else {
        Some(HostPattern::Name(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(list: &[&str]) -> Vec<AllowedHost> {
        list.iter().map(|text| text.parse().expect("valid host")).collect()
    }

    #[test]
    fn hosts_are_allowed_by_name_and_by_address() {
        let list =
            allowed(&["Broker.example", "*.plant.example:1883", "10.0.0.0/8", "[fd00::/8]:443", "::1", "192.0.2.7:80"]);
        for (host, port, is_allowed) in [
            ("broker.example", 1, true),
            ("BROKER.example.", 1, true),
            ("line1.plant.example", 1883, true),
            ("a.b.plant.example", 1883, true),
            ("10.255.0.1", 1, true),
            ("::ffff:10.0.0.1", 1, true),
            ("fd12::1", 443, true),
            ("::1", 9, true),
            ("192.0.2.7", 80, true),
            ("11.0.0.1", 1, false),
            ("fd12::1", 444, false),
            ("fe00::1", 443, false),
            ("192.0.2.7", 81, false),
            ("192.0.2.8", 80, false),
        ] {
            let limit = limit_of(&list, host, port);
            assert_eq!(limit, is_allowed.then(AddressLimit::default), "{host}:{port}");
        }
        let names = allowed(&["broker.example", "*.plant.example:1883"]);
        for (host, port) in [
            ("plant.example", 1883),
            ("evilplant.example", 1883),
            ("a.plant.example", 80),
            ("broker.example.evil", 1883),
            ("127.0.0.1", 1883),
        ] {
            assert_eq!(limit_of(&names, host, port), None, "{host}:{port}");
        }
        let all = allowed(&["*:443"]);
        assert!(limit_of(&all, "a", 443).is_some() && limit_of(&all, "::1", 443).is_some());
        assert!(limit_of(&all, "a", 80).is_none());
    }

    #[test]
    fn unlisted_name_must_resolve_into_range() {
        let limit =
            limit_of(&allowed(&["10.0.0.0/8:80", "0.0.0.0/0:81"]), "some.example", 80).expect("there is a range");
        let at = |ip: &str| SocketAddr::new(ip.parse().expect("an address"), 80);
        assert_eq!(limit.filter("h", vec![at("127.0.0.1"), at("10.0.0.1")]), Ok(vec![at("10.0.0.1")]));
        assert!(
            limit
                .filter("h", vec![at("127.0.0.1")])
                .is_err_and(|reason| reason.to_string().contains("h resolves to 127.0.0.1"))
        );
        assert_eq!(AddressLimit::default().filter("h", vec![at("127.0.0.1")]), Ok(vec![at("127.0.0.1")]));
    }

    #[test]
    fn invalid_hosts_are_rejected() {
        for text in [
            "",
            "*x",
            "a*",
            ".a",
            "*.",
            "a b",
            "a:0",
            "a:b",
            "a:",
            "mqtt://a",
            "a/8",
            "10.0.0.0/33",
            "10.0.0.*",
            "[::1]1",
            "::1/200",
        ] {
            assert!(
                text.parse::<AllowedHost>().is_err_and(|reason| reason.to_string().contains(&format!("`{text}`"))),
                "{text}"
            );
        }
    }
}
