//! Compares addresses with the list of hosts that may get credentials.
//!
//! The parser accepts only forms that every client library reads in the same way.

/// Returns whether `pattern` is a host or `*.domain`, with an optional port.
pub(super) fn is_pattern(pattern: &str) -> bool {
    split(pattern.strip_prefix("*.").unwrap_or(pattern)).is_some()
}

/// Returns a bootstrap server's address without its protocol.
pub(super) fn of_server(server: &str) -> &str {
    server.split_once("://").filter(|(protocol, _)| is_name(protocol)).map_or(server, |(_, address)| address)
}

/// Returns the address of an HTTP or HTTPS URL.
pub(super) fn of_url(url: &str) -> Option<&str> {
    url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?.split('/').next()
}

/// Returns the pattern that covers just this address, if there is one.
pub(super) fn item(address: &str) -> Option<String> {
    split(address).map(|_| address.to_owned())
}

/// Returns whether one of the patterns covers an address.
pub(super) fn has(patterns: &[String], address: &str) -> bool {
    let Some((host, port)) = split(address) else { return false };
    patterns.iter().any(|pattern| {
        let domain = pattern.strip_prefix("*.");
        split(domain.unwrap_or(pattern)).is_some_and(|(name, only_port)| {
            let has_host = if domain.is_some() { host.ends_with(&format!(".{name}")) } else { host == name };
            has_host && (only_port.is_none() || only_port == port)
        })
    })
}

/// Returns the host in lower case, and the port.
fn split(address: &str) -> Option<(String, Option<u16>)> {
    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok()?)),
        None => (address, None),
    };
    let in_brackets = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_valid = in_brackets.map_or(is_name(host), |ip| ip.parse::<std::net::Ipv6Addr>().is_ok());
    is_valid.then(|| (host.to_ascii_lowercase(), port))
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|char| char.is_ascii_alphanumeric() || ".-_".contains(char))
}
