//! Splits and formats `host:port`, with IPv6 addresses in brackets.
//!
//! It is for addresses that are no URLs, such as those of access rules and listeners. The host is kept as written.

use std::fmt;

/// Splits an address into the host, without brackets, and the rest, which is empty or `:port` if the address is well-formed.
pub fn split(address: &str) -> (&str, &str) {
    bracketed(address).unwrap_or_else(|| address.split_at(address.find(':').unwrap_or(address.len())))
}

/// Like [`split`], but also accepts an IPv6 address without brackets and port.
pub fn split_or_bare_ipv6(address: &str) -> (&str, &str) {
    if bracketed(address).is_none() && address.matches(':').count() > 1 { (address, "") } else { split(address) }
}

/// Returns the port text in the rest that [`split`] returned: `None` if there is no port, empty if the rest is malformed.
pub fn port_text(rest: &str) -> Option<&str> {
    (!rest.is_empty()).then(|| rest.strip_prefix(':').unwrap_or_default())
}

fn bracketed(address: &str) -> Option<(&str, &str)> {
    address.strip_prefix('[')?.split_once(']')
}

/// Displays a host as it is written in a URL.
pub struct UrlHost<'h>(pub &'h str);

impl fmt::Display for UrlHost<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains(':') { write!(f, "[{}]", self.0) } else { f.write_str(self.0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_split_off_verbatim() {
        for (address, host, port) in [
            ("Broker", "Broker", None),
            ("60123:80", "60123", Some("80")),
            ("h:", "h", Some("")),
            ("[0:0::1]", "0:0::1", None),
            ("[fe80::1%eth0]:1883", "fe80::1%eth0", Some("1883")),
            ("[::1]80", "::1", Some("")),
        ] {
            for (found, rest) in [split(address), split_or_bare_ipv6(address)] {
                assert_eq!((found, port_text(rest)), (host, port), "{address}");
            }
        }
        assert_eq!(split_or_bare_ipv6("fe80::1"), ("fe80::1", ""));
        assert_eq!(split("fe80::1"), ("fe80", "::1"));
    }

    #[test]
    fn ipv6_hosts_are_displayed_in_brackets() {
        assert_eq!(format!("{} {}", UrlHost("::1"), UrlHost("h")), "[::1] h");
    }
}
