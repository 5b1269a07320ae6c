//! Generates the content of /etc/hosts.

use std::net::Ipv4Addr;

/// Returns the /etc/hosts lines for a cluster's `nodes`. Also adds a line for `hostname`, unless that name
/// already belongs to a node or appears in the `existing` file.
pub(crate) fn entries(
    nodes: &[(String, Ipv4Addr)],
    hostname: Option<(&str, Ipv4Addr)>,
    existing: &str,
) -> String {
    // Skip node names that the kernel accepts but that /etc/hosts cannot express.
    let is_valid = |name: &str| {
        !["", "localhost"].contains(&name) && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
    };
    let nodes = nodes.iter().filter(|(name, _)| is_valid(name));
    let mut lines: String = nodes.map(|(name, address)| format!("{address} {name}\n")).collect();

    let is_new = |name: &str| {
        let entries = lines.lines().chain(existing.lines()).filter_map(|line| line.split('#').next());
        let mut names = entries.flat_map(|entry| entry.split_whitespace().skip(1));
        is_valid(name) && !names.any(|known| known.eq_ignore_ascii_case(name))
    };
    if let Some((name, address)) = hostname.filter(|(name, _)| is_new(name)) {
        let short = name.split_once('.').map(|(short, _)| short).filter(|short| is_new(short));
        lines += &format!("{address} {name}{}\n", short.map(|short| format!(" {short}")).unwrap_or_default());
    }
    lines
}

/// Merges two texts in the format of /etc/hosts. The lines of `nodes` come first, followed by the lines of
/// `host`. Names that appear in `nodes` are removed from the lines of `host`.
pub fn merge(nodes: &str, host: &str) -> String {
    let names = |line: &str| line.split_whitespace().skip(1).map(str::to_lowercase).collect::<Vec<_>>();
    let taken: Vec<_> = nodes.lines().flat_map(names).collect();

    let mut out = nodes.to_owned();
    for line in host.lines() {
        let (entry, comment) = line.split_at(line.find('#').unwrap_or(line.len()));
        if !names(entry).iter().any(|name| taken.contains(name)) {
            out += line;
        } else {
            let mut words = entry.split_whitespace();
            let address = words.next().unwrap_or_default();
            let remaining: Vec<_> = words.filter(|name| !taken.contains(&name.to_lowercase())).collect();
            if !remaining.is_empty() {
                out += &format!("{address} {} ", remaining.join(" "));
            }
            out += comment;
        }
        out.push('\n');
    }

    if !host.lines().any(|line| names(line).contains(&"localhost".to_owned())) {
        out += "127.0.0.1 localhost\n";
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_override_the_entries_of_the_host() {
        let nodes = "127.7.7.1 n1\n127.7.7.2 n2\n";
        let host =
            "127.0.0.1\tlocalhost\n10.0.0.1 N1 web # ours\n10.0.0.2 n2\n# 10.0.0.3 n1\n::1 ip6-localhost";
        let expected = "127.0.0.1\tlocalhost\n10.0.0.1 web # ours\n\n# 10.0.0.3 n1\n::1 ip6-localhost\n";
        assert_eq!(merge(nodes, host), format!("{nodes}{expected}"));
        assert_eq!(merge(nodes, ""), format!("{nodes}127.0.0.1 localhost\n"));
    }

    #[test]
    fn nodes_and_the_host_name_get_entries() {
        let address = |last| Ipv4Addr::new(10, 0, 0, last);
        let nodes =
            [("a", 1), ("two words", 2), ("localhost", 3)].map(|(name, last)| (name.into(), address(last)));
        let existing = "127.0.1.1 Known # b\n";
        for (hostname, added) in [
            ("A", ""),
            ("known", ""),
            ("b", "10.0.0.9 b\n"),
            ("b.example.org", "10.0.0.9 b.example.org b\n"),
            ("a.example.org", "10.0.0.9 a.example.org\n"),
        ] {
            let found = entries(&nodes, Some((hostname, address(9))), existing);
            assert_eq!(found, format!("10.0.0.1 a\n{added}"));
        }
    }
}
