//! Parses the short cluster description, a node list such as `n1=127.0.0.1:7777,n2=127.0.0.2:7777`.

use std::net::SocketAddrV4;
use std::str::FromStr;

use super::validation::{ConfigProblem, bad_name, conflicts, ip, number, port};
use super::{Cluster, ConfigProblems, Member, NAME, PORT, Settings};

impl FromStr for Cluster {
    type Err = ConfigProblems;

    /// Parses a comma-separated list of `NAME[:NUMBER]=ADDRESS[:PORT]`, with optional spaces. By default, the
    /// first node gets number 1 and each other node gets the previous node's number plus one. The default
    /// port is 7777. The cluster is named `c`.
    fn from_str(text: &str) -> Result<Self, ConfigProblems> {
        let mut members = Vec::new();
        let mut errors = Vec::new();
        let mut next = 1;
        for text in text.split(',').map(str::trim) {
            match member(text, next) {
                Ok(member) => {
                    next = u32::from(member.num) + 1;
                    members.push((None, member));
                }
                Err(what) => errors.push(ConfigProblem { line: None, what }),
            }
        }

        errors.extend(conflicts(&members));
        ConfigProblems::check(errors)?;
        Ok(Self {
            name: NAME.to_owned(),
            members: members.into_iter().map(|(_, member)| member).collect(),
            settings: Settings::default(),
            regions: Vec::new(),
        })
    }
}

fn member(text: &str, next: u32) -> Result<Member, String> {
    let invalid = |why: String| format!("{text:?}: {why}");
    let (node, endpoint) =
        text.split_once('=').ok_or_else(|| invalid("expected NAME[:NUMBER]=ADDRESS[:PORT]".into()))?;
    let node = node.trim_end();
    let endpoint = endpoint.trim_start();

    let (name, num) = match node.split_once(':') {
        Some((name, num)) => (name, number(num)),
        None => (node, number(&next.to_string())),
    };
    let (address, port) = match endpoint.rsplit_once(':') {
        Some((address, text)) if !address.contains(':') => (address, port(text)),
        // Either no port is given, or this is an IPv6 address, which `ip` rejects below.
        _ => (endpoint, Ok(PORT)),
    };

    if let Some(why) = bad_name(name) {
        return Err(invalid(format!("the name {why}")));
    }
    let address = SocketAddrV4::new(ip(address).map_err(invalid)?, port.map_err(invalid)?);
    Ok(Member { name: name.to_owned(), num: num.map_err(invalid)?, address })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitted_numbers_and_ports_get_defaults() {
        let cluster: Cluster = " a=10.0.0.1, b:7 = 10.0.0.2:1,\n  c=10.0.0.3:65534".parse().unwrap();
        let members: Vec<_> = cluster.members.iter().map(ToString::to_string).collect();
        assert_eq!(members, ["a:1=10.0.0.1:7777", "b:7=10.0.0.2:1", "c:8=10.0.0.3:65534"]);
        assert_eq!(members.join(",").parse(), Ok(cluster));
    }

    #[test]
    fn every_error_is_reported() {
        for (text, errors) in [
            ("", &["NAME[:NUMBER]=ADDRESS[:PORT]"][..]),
            (
                "a=1.2.3,b=1.2.3.4:0,/=1.1.1.1",
                &["1.2.3 is not an IPv4", "0 is not a valid port", "name contains a slash"],
            ),
            (
                "a:255=1.1.1.1,b:x=1.1.1.2,c:+1=1.1.1.3",
                &["255 is not a valid node", "x is not a valid node", "+1 is not a valid node"],
            ),
            (
                "a=::1,b=[::1]:7777,c=",
                &["::1 is not an IPv4", "[::1]:7777 is not an IPv4", "\"\" is not an IPv4"],
            ),
            ("a:254=1.1.1.1,b=1.1.1.2", &["255 is not a valid node number"]),
            ("a=1.1.1.1,a=1.1.1.2,b:1=1.1.1.3", &["duplicate node a", "b has the same node number (1) as a"]),
            ("a=1.1.1.1:1,b=1.1.1.1:2", &["b has the same address (1.1.1.1) as a"]),
        ] {
            let found = text.parse::<Cluster>().unwrap_err();
            assert_eq!(found.iter().count(), errors.len(), "{text}: {found}");
            for (found, expected) in found.iter().zip(errors) {
                assert!(found.what.contains(expected), "{text}: {}", found.what);
            }
        }
    }
}
