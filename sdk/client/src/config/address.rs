//! Syntax checks for the network addresses that operators write.

use std::net::Ipv6Addr;

/// The prefixes that librdkafka accepts before `://`.
const PROTOCOLS: [&str; 4] = ["plaintext", "ssl", "sasl_plaintext", "sasl_ssl"];

/// Returns whether the text is one host name or IP address. An IPv6 address may have brackets and a zone.
pub fn is_host(text: &str) -> bool {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let ip = bare.split_once('%').filter(|(_, zone)| is_name(zone)).map_or(bare, |(ip, _)| ip);
    is_name(bare) || ip.parse::<Ipv6Addr>().is_ok()
}

/// Returns whether the text is one Kafka bootstrap server: `[PROTOCOL://]host:port`.
pub fn is_broker(text: &str) -> bool {
    let address = match text.split_once("://") {
        Some((protocol, address)) if PROTOCOLS.contains(&protocol.to_ascii_lowercase().as_str()) => address,
        _ => text,
    };
    address
        .rsplit_once(':')
        .is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0))
}

/// Returns whether the text is a list of bootstrap servers, separated by commas.
pub(crate) fn is_broker_list(text: &str) -> bool {
    text.split(',').all(|server| is_broker(server.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_one_host_with_a_port() {
        for valid in
            ["kafka_1.eu-west:9092", "10.0.0.1:1", "[::1]:9092", "[fe80::1%eth0]:9092", "SASL_SSL://h:9093"]
        {
            assert!(is_broker(valid), "{valid}");
        }
        for invalid in
            ["h", "h:0", "h:1;h:2", "h:1 h:2", "h:1，h:2", "h:1\nh:2", "h;g:1", "http://h:1", "servers=h:1"]
        {
            assert!(!is_broker(invalid), "{invalid}");
        }
    }

    #[test]
    fn lists_ranges_and_ports_are_not_hosts() {
        for invalid in ["", "[]", "10.0.0.1;10.0.0.2", "10.0.0.0/24", "10.0.0.*", "10.0.0.1:80"] {
            assert!(!is_host(invalid), "{invalid}");
        }
    }
}
