//! Reads and writes the `cluster.conf` of ocfs2-tools, which describes clusters, nodes and regions.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddrV4;

use super::conf_syntax::{KINDS, Stanza, decode, stanzas};
use super::validation::{ConfigProblem, Diagnostics, bad_name, conflicts, ip, number, port};
use super::{Cluster, ConfigProblems, Member, Settings};

/// The cluster from a `cluster.conf`, and the warnings about that file.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Conf {
    /// The cluster.
    pub cluster: Cluster,
    /// Warnings about parts of the file that ocfs2-tools would ignore or reject. Such parts could keep a real
    /// host from joining its cluster.
    pub warnings: Vec<ConfigProblem>,
}

impl Conf {
    /// Parses a file as ocfs2-tools 1.8 does, and returns the cluster called `name`. If `name` is `None`, the
    /// file must define exactly one cluster.
    ///
    /// If ocfs2-tools would reject the file but its meaning is clear, the file is accepted with a warning. If
    /// the kernel would reject a value, that is an error even if ocfs2-tools accepts the value.
    pub fn read(file: &[u8], name: Option<&str>) -> Result<Self, ConfigProblems> {
        let mut diagnostics = Diagnostics::default();
        let text = decode(file, &mut diagnostics);
        let stanzas = stanzas(&text, &mut diagnostics);
        diagnostics.check()?;

        let mut unknown = Diagnostics::default();
        let is_unknown = |stanza: &&Stanza<'_>| !stanza.kind.is_empty() && !KINDS.contains(&stanza.kind);
        for Stanza { line, kind, .. } in stanzas.iter().filter(is_unknown) {
            let hint = match KINDS.iter().find(|known| known.eq_ignore_ascii_case(kind)) {
                Some(known) => format!("did you mean \"{known}:\"?"),
                None => "expected cluster, node or heartbeat".into(),
            };
            unknown.error(*line, format!("stanza \"{kind}:\" is ignored, as in ocfs2-tools; {hint}"));
        }
        let clusters = clusters(&stanzas, &mut diagnostics);
        diagnostics.check()?;
        if clusters.is_empty() {
            unknown.check()?;
        }
        let chosen = choose(&clusters, name)?;
        diagnostics.add_as_warnings(unknown);

        let name = chosen.stanza.required("name", &mut diagnostics, cluster_name);
        let mut members = Vec::new();
        let mut regions = Vec::new();
        let mut seen = BTreeSet::new();
        for stanza in &stanzas {
            let Some(cluster) = cluster_of(stanza, &clusters, &mut diagnostics) else { continue };
            let is_selected = cluster == chosen.name;
            let (kind, name) = match stanza.kind {
                "heartbeat" => ("region", stanza.required("region", &mut diagnostics, Ok)),
                // These nodes skip the duplicate check of this loop, because `conflicts` checks them
                // afterwards.
                _ if is_selected => {
                    if let Some(member) = member(stanza, &mut diagnostics) {
                        members.push((Some(stanza.line), member));
                    }
                    continue;
                }
                _ => ("node", other_member(stanza, &mut diagnostics)),
            };
            let Some(name) = name else { continue };
            if !seen.insert((kind, cluster, name)) {
                diagnostics.tools_would_reject(stanza.line, &format!("duplicate {kind} {name}"));
            } else if is_selected {
                regions.push(name.to_owned());
            }
        }
        diagnostics.errors.extend(conflicts(&members));
        diagnostics.check()?;

        let cluster = Cluster {
            name: name.unwrap_or_default(),
            members: members.into_iter().map(|(_, member)| member).collect(),
            settings: Settings { global: chosen.global.then_some(true), ..Settings::default() },
            regions,
        };
        Ok(Self { cluster, warnings: diagnostics.warnings() })
    }
}

struct ClusterStanza<'a> {
    stanza: &'a Stanza<'a>,
    name: &'a str,
    global: bool,
}

fn clusters<'a>(stanzas: &'a [Stanza<'a>], diagnostics: &mut Diagnostics) -> Vec<ClusterStanza<'a>> {
    let mut clusters: Vec<ClusterStanza<'_>> = Vec::new();
    for stanza in stanzas.iter().filter(|stanza| stanza.kind == "cluster") {
        let global = is_global(stanza, diagnostics);
        match stanza.get("node_count").map(|count| (count.line, check_non_negative(count.value))) {
            Some((_, Ok(()))) => {}
            Some((line, Err(why))) => diagnostics.tools_would_reject(line, &format!("node_count: {why}")),
            None => diagnostics.tools_would_reject(stanza.line, "this cluster stanza has no node_count"),
        }
        let Some(name) = stanza.required("name", diagnostics, Ok) else { continue };
        if clusters.iter().any(|other| other.name == name) {
            diagnostics.error(stanza.line, format!("duplicate cluster {name}"));
        }
        clusters.push(ClusterStanza { stanza, name, global });
    }
    clusters
}

fn is_global(stanza: &Stanza<'_>, diagnostics: &mut Diagnostics) -> bool {
    let Some(mode) = stanza.get("heartbeat_mode") else { return false };
    let global = mode.value.eq_ignore_ascii_case("global");
    if mode.value.is_empty() {
        diagnostics.tools_would_reject(mode.line, "heartbeat_mode is empty");
    } else if !global && !mode.value.eq_ignore_ascii_case("local") {
        diagnostics.error(mode.line, format!("heartbeat_mode must be local or global, not {}", mode.value));
    }
    global
}

fn choose<'a>(
    clusters: &'a [ClusterStanza<'a>],
    name: Option<&str>,
) -> Result<&'a ClusterStanza<'a>, ConfigProblems> {
    let names = || clusters.iter().map(|one| one.name).collect::<Vec<_>>().join(", ");
    let why = match (name, clusters) {
        (_, []) => "the file has no cluster stanza".into(),
        (None, [only]) => return Ok(only),
        (None, _) => format!("the file defines several clusters ({}); select one with --cluster", names()),
        (Some(name), all) => match all.iter().find(|one| one.name == name) {
            Some(found) => return Ok(found),
            None => format!("cluster {name} is not defined (found {}); select one with --cluster", names()),
        },
    };
    Err(ConfigProblems::one(why))
}

/// Validates a cluster name. ocfs2-tools starts a cluster only if its name is alphanumeric and at most 16
/// characters long.
fn cluster_name(name: &str) -> Result<String, String> {
    let fits = name.len() <= 16 && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if fits {
        Ok(name.to_owned())
    } else {
        Err(format!("{name:?} must consist of at most 16 letters and digits"))
    }
}

/// The cluster that a node or region belongs to. A stanza without a known cluster is skipped with a warning,
/// because removed clusters can leave such stanzas behind.
fn cluster_of<'a>(
    stanza: &Stanza<'a>,
    clusters: &[ClusterStanza<'_>],
    diagnostics: &mut Diagnostics,
) -> Option<&'a str> {
    if !["node", "heartbeat"].contains(&stanza.kind) {
        return None;
    }
    let (line, why) = match stanza.get("cluster").filter(|cluster| !cluster.value.is_empty()) {
        Some(cluster) if clusters.iter().any(|one| one.name == cluster.value) => return Some(cluster.value),
        Some(cluster) => (cluster.line, format!("cluster {:?} is not defined in this file", cluster.value)),
        None => stanza.missing("cluster"),
    };
    diagnostics.warning(line, format!("{why}; the {} stanza is ignored, as in ocfs2-tools", stanza.kind));
    None
}

fn member(stanza: &Stanza<'_>, diagnostics: &mut Diagnostics) -> Option<Member> {
    let name = stanza.required("name", diagnostics, |name| match bad_name(name) {
        Some(why) => Err(format!("{name:?} {why}")),
        None => Ok(name.to_owned()),
    });
    let num = stanza.required("number", diagnostics, |text| number(unsigned(text)));
    let ip = stanza.required("ip_address", diagnostics, ip);
    let port = stanza.required("ip_port", diagnostics, |text| port(unsigned(text)));
    Some(Member { name: name?, num: num?, address: SocketAddrV4::new(ip?, port?) })
}

/// Strips the white space and the plus sign that ocfs2-tools accepts before a number.
fn unsigned(text: &str) -> &str {
    let text = text.trim_ascii_start();
    text.strip_prefix('+').unwrap_or(text)
}

/// Validates a node of another cluster, only as strictly as ocfs2-tools does, and returns its name.
fn other_member<'a>(stanza: &Stanza<'a>, diagnostics: &mut Diagnostics) -> Option<&'a str> {
    stanza.required("number", diagnostics, check_non_negative);
    stanza.required("ip_address", diagnostics, ip);
    stanza.required("ip_port", diagnostics, check_non_negative);
    stanza.required("name", diagnostics, Ok)
}

fn check_non_negative(text: &str) -> Result<(), String> {
    let is_valid = text.trim_ascii_start().parse::<i32>().is_ok_and(|number| number >= 0);
    if is_valid { Ok(()) } else { Err(format!("{text:?} is not a number")) }
}

impl Cluster {
    /// Reads a cluster from the text of a `cluster.conf`: [`Conf::read`] without its warnings.
    pub fn from_conf(text: &str, name: Option<&str>) -> Result<Self, ConfigProblems> {
        Conf::read(text.as_bytes(), name).map(|conf| conf.cluster)
    }

    /// Formats the cluster as a `cluster.conf`. Timeouts are omitted, because that format has none.
    #[must_use]
    pub fn to_conf(&self) -> String {
        let Self { name: cluster, members, settings, regions } = self;
        let mode = if settings.global == Some(true) { "global" } else { "local" };
        let count = members.len();
        // The results of `write!` are ignored below, because writing to a String cannot fail.
        let mut out =
            format!("cluster:\n\tname = {cluster}\n\theartbeat_mode = {mode}\n\tnode_count = {count}\n\n");
        for region in regions {
            let _ = write!(out, "heartbeat:\n\tcluster = {cluster}\n\tregion = {region}\n\n");
        }
        for Member { name, num, address } in members {
            let ip = address.ip();
            let port = address.port();
            let _ = write!(
                out,
                "node:\n\tcluster = {cluster}\n\tnumber = {num}\n\tip_port = {port}\n\tip_address = {ip}\n\tname = {name}\n\n"
            );
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "# by hand\ncluster:\n\tname = web\n\theartbeat_mode = global\n\tcolour = blue\n\n\
        heartbeat:\n\tcluster = web\n\tregion = 77D95EF51C0149D2823674FCC162CF8B\n\n\
        node:\n name=n1\n cluster=web\n number=0\n ip_address=10.0.0.1\n ip_port=7777\nother:\n name=x";

    #[test]
    fn handwritten_file_round_trips() {
        let cluster = Cluster::from_conf(GOOD, None).unwrap();
        assert_eq!(cluster.members, ["n1:0=10.0.0.1:7777".parse::<Cluster>().unwrap().members[0].clone()]);
        assert_eq!(cluster.settings.global, Some(true));
        assert_eq!(cluster.regions, ["77D95EF51C0149D2823674FCC162CF8B"]);
        assert_eq!(Cluster::from_conf(&cluster.to_conf(), Some("web")), Ok(cluster));
    }

    #[test]
    fn one_of_several_clusters_must_be_selected() {
        let text = format!("{GOOD}\n\ncluster:\n\tname = other\n\n");
        assert_eq!(Cluster::from_conf(&text, Some("other")).unwrap().members, []);
        for (name, why) in [
            (None, "the file defines several clusters (web, other); select one with --cluster"),
            (Some("c"), "cluster c is not defined (found web, other); select one with --cluster"),
        ] {
            assert_eq!(Cluster::from_conf(&text, name).unwrap_err().to_string(), why);
        }
    }

    /// A file with two nodes, as `o2cb` writes it.
    fn two_nodes() -> String {
        let nodes = "n1=10.0.0.1,n2=10.0.0.2".parse::<Cluster>().unwrap();
        Cluster { name: "web".into(), ..nodes }.to_conf()
    }

    /// Checks the line numbers and message prefixes of a file's errors. If the file has no errors, checks its
    /// warnings instead.
    fn assert_diagnostics(file: &[u8], expected: &[(usize, &str)]) {
        let read = Conf::read(file, None);
        let actual: Vec<_> = match &read {
            Ok(conf) => conf.warnings.iter().collect(),
            Err(mistakes) => mistakes.iter().collect(),
        };
        let fits = actual.len() == expected.len()
            && actual.iter().zip(expected).all(|(one, (line, what))| {
                one.line.unwrap_or_default() == *line && one.what.starts_with(what)
            });
        assert!(fits, "{}\n{read:?}\nexpected {expected:?}", String::from_utf8_lossy(file));
    }

    #[test]
    fn each_cause_is_reported_once() {
        for (from, to, expected) in [
            ("\t", "", &[(2, "parameters must be indented, preferably with a tab (and 12 more lines)")][..]),
            ("\t", "\u{a0} ", &[(2, "found a no-break space instead of a tab or a space")]),
            (
                "node:",
                "node :",
                &[(6, "\"node :\" must be \"node:\", with nothing else on the line (also on line 13)")],
            ),
            ("node:", "  node:", &[(6, "node: must not be indented (also on line 13)")]),
            ("node:", "node: # by hand", &[(6, "\"node: # by hand\" must be \"node:\"")]),
            ("node:", "[node]", &[(6, "expected a stanza header such as \"node:\" or")]),
            (
                "node:\n",
                "node:\n\n",
                &[(8, "parameter outside a stanza; an empty line ends the stanza (and 9 more")],
            ),
            (" = ", ": ", &[(2, "expected NAME = VALUE (and 12 more lines)")]),
            (
                "cluster:",
                "Cluster:",
                &[(1, "stanza \"Cluster:\" is ignored, as in ocfs2-tools; did you mean \"cluster:\"?")],
            ),
            ("cluster:", "clusters:", &[(1, "stanza \"clusters:\" is ignored, as in ocfs2-tools; expected")]),
            ("ip_port", "Ip-Port", &[(9, "Ip-Port must be spelled ip_port (also on line 16)")]),
            ("\tip_port = 7777\n", "", &[(6, "this node stanza has no ip_port (also on line 12)")]),
            ("local", "glob", &[(3, "heartbeat_mode must be local or global, not glob")]),
            ("web", "we-b", &[(2, "name: \"we-b\" must consist of at most 16 letters and digits")]),
            (
                "number = ",
                "number = 0x",
                &[(8, "number: 0x1 is not a valid node number"), (15, "number: 0x2 is not a valid")],
            ),
            ("10.0.0.2", "10.0.0.1", &[(13, "n2 has the same address (10.0.0.1) as n1")]),
            ("10.0.0.2", "n2.example.com", &[(17, "ip_address: n2.example.com is not an IPv4 address")]),
            ("number = 2", "number = 255", &[(15, "number: 255 is not a valid node number (0 to 254)")]),
        ] {
            assert!(two_nodes().contains(from), "{from}");
            assert_diagnostics(two_nodes().replace(from, to).as_bytes(), expected);
        }

        assert_diagnostics(b"", &[(0, "the file has no cluster stanza")]);
        assert_diagnostics(
            b"root:x:0:0::/:/bin/sh\nbin:x:1:1::/:\n",
            &[(1, "expected a stanza header such as")],
        );
        assert_diagnostics(
            &two_nodes().replace("n2", "n\u{e9}").chars().map(|char| char as u8).collect::<Vec<_>>(),
            &[(18, "name: \"n\u{fffd}\" is not valid UTF-8")],
        );
    }

    #[test]
    fn utf16_without_a_byte_order_mark_is_rejected() {
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let file: Vec<_> = two_nodes().encode_utf16().flat_map(bytes).collect();
            assert_diagnostics(&file, &[(1, "found a NUL byte; the file must be text in UTF-8")]);
        }
    }

    /// Each variant of the file must yield the same two nodes.
    #[test]
    fn unambiguous_deviations_are_accepted_with_a_warning() {
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        let edited = |from: &str, to: &str| {
            assert!(two_nodes().contains(from), "{from}");
            two_nodes().replace(from, to).into_bytes()
        };
        let expected = Cluster::from_conf(&two_nodes(), None).unwrap();

        for (file, warnings) in [
            (two_nodes().into_bytes(), &[][..]),
            (edited("\t", "  "), &[]),
            (edited(" = ", "="), &[]),
            (edited("\n\n", "\n"), &[]),
            (edited("number = ", "number = +0"), &[]),
            (edited("local", "LOCAL \t"), &[]),
            (edited("\tnumber", "# by hand\n\tcolour =\n\tnumber"), &[]),
            (edited("\n", "\r\n"), &[(1, "the line ends with a carriage return")]),
            (edited("\n", "\r"), &[(1, "the line ends with a carriage return")]),
            ([b"# gr\xfcn\n", two_nodes().as_bytes()].concat(), &[]),
            (utf16(&format!("\u{feff}{}", two_nodes())), &[(1, "the file is encoded in UTF-16")]),
            (edited("cluster:\n", "\u{feff}cluster:\n"), &[(1, "the file begins with a byte-order mark")]),
            (edited("\tnumber", "\t# by hand\n\tnumber"), &[(8, "the comment is indented")]),
            (
                edited("\tnumber", "\tfence-method = reset\n\tnumber"),
                &[(8, "\"fence-method\" may contain only")],
            ),
            (edited("\tnode_count = 2\n", ""), &[(1, "this cluster stanza has no node_count")]),
            (edited("node_count = 2", "node_count = two"), &[(4, "node_count: \"two\" is not a number")]),
            (edited("= local", "="), &[(3, "heartbeat_mode is empty")]),
            (
                edited("\tnumber = 2", "\tnumber = 1\n\tnumber = 2"),
                &[(16, "duplicate parameter number; the last value is used")],
            ),
            (
                [two_nodes().as_bytes(), b"node:\n\tname = old\n\tcluster = gone\n\nheartbeat:\n\n"].concat(),
                &[
                    (22, "cluster \"gone\" is not defined in this file"),
                    (24, "this heartbeat stanza has no cluster"),
                ],
            ),
            ([two_nodes().as_bytes(), b"\0node"].concat(), &[(20, "found a NUL byte")]),
            (
                [two_nodes().as_bytes(), b"my-notes:\n\tx = y\n"].concat(),
                &[(20, "\"my-notes:\" may contain only")],
            ),
        ] {
            assert_diagnostics(&file, warnings);
            let cluster = Conf::read(&file, None).unwrap().cluster;
            assert_eq!(cluster, expected, "{}", String::from_utf8_lossy(&file));
        }
    }
}
