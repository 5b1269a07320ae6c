//! Creates a [`Cluster`] in a node's configfs tree.

use uo2cb_core::{Refusal, explain_bind_error};

use super::Node;
use crate::daemon::in_process_tree::Tree;
use crate::daemon::net::LOOPBACK_ONLY;
use crate::error::Error;
use crate::mirror::Mirror;
use crate::setup::{Cluster, ConfigProblems, Member, bad_name};

impl Cluster {
    /// Creates this cluster in the tree of `node`, like `o2cb register-cluster`. The node must not have a
    /// cluster yet.
    ///
    /// Every member is added with its port, address and number. Then the local node is marked, which makes
    /// the node listen. An error names the step that failed. Earlier steps are not rolled back.
    pub fn apply<M: Mirror>(&self, node: &Node<M>, local: &str) -> Result<(), Error> {
        let local = self.local(Some(local)).map_err(Error::Cluster)?;
        if let Some(why) = bad_name(&self.name) {
            return Err(invalid(format!("the cluster name {why}")));
        }
        let is_remote =
            |member: &&Member| node.monitor.sockets.is_loopback_only() && !member.address.ip().is_loopback();
        if let Some(Member { name, address, .. }) = self.members.iter().find(is_remote) {
            return Err(invalid(format!("node {name} is at {address}, but {LOOPBACK_ONLY}")));
        }

        let tree = Writer { node: node.config(), dir: format!("cluster/{}", self.name) };
        tree.mkdir("")?;
        for (file, value) in self.settings.network_timeouts() {
            tree.write(file, value)?;
        }
        self.heartbeat(&tree)?;

        for Member { name, num, address } in &self.members {
            tree.mkdir(&format!("/node/{name}"))?;
            tree.write(&format!("node/{name}/ipv4_port"), address.port())?;
            tree.write(&format!("node/{name}/ipv4_address"), address.ip())?;
            tree.write(&format!("node/{name}/num"), num)?;
        }

        tree.write(&format!("node/{}/local", local.name), 1).map_err(|error| match error {
            Error::Setup(_, refusal @ Refusal::System(errno)) => {
                let why = explain_bind_error(errno, &local.address.ip().to_string(), local.address.port());
                Error::Setup(format!("node {} cannot listen: {why}", local.name), refusal)
            }
            other => other,
        })
    }

    /// Writes the settings that only the disk heartbeat has.
    fn heartbeat(&self, tree: &Writer<'_>) -> Result<(), Error> {
        let mode = self.settings.global.map(|global| if global { "global" } else { "local" }.to_owned());
        let threshold = self.settings.dead_threshold.map(|threshold| threshold.to_string());
        for (file, value) in [("mode", mode), ("dead_threshold", threshold)] {
            let Some(value) = value else { continue };
            let path = format!("heartbeat/{file}");
            match tree.write(&path, &value) {
                // Only the disk heartbeat has the attribute `mode`. The other methods have no global regions,
                // so they already behave as `mode=local`.
                Err(Error::Setup(_, Refusal::NoSuchEntry)) if value == "local" => continue,
                Err(Error::Setup(_, Refusal::NoSuchEntry)) => {
                    return Err(invalid(format!("{file}={value} requires the disk heartbeat")));
                }
                other => other?,
            }

            // Read the value back, because a threshold that is too low is silently ignored, as in the kernel.
            if tree.node.read(format!("{}/{path}", tree.dir))?.trim_end() != value {
                return Err(invalid(format!("{file} must be at least 3, not {value}")));
            }
        }
        Ok(())
    }
}

fn invalid(why: String) -> Error {
    Error::Cluster(ConfigProblems::one(why))
}

/// Creates directories and writes attributes in a cluster's directory. Its errors name the path and the
/// value.
struct Writer<'a> {
    node: Tree<'a>,
    dir: String,
}

impl Writer<'_> {
    fn mkdir(&self, path: &str) -> Result<(), Error> {
        let path = format!("{}{path}", self.dir);
        self.node.mkdir(&path).map_err(|error| Error::Setup(format!("mkdir {path}"), error.refusal()))
    }

    fn write(&self, file: &str, value: impl ToString) -> Result<(), Error> {
        let path = format!("{}/{file}", self.dir);
        let value = value.to_string();
        let written = self.node.write(&path, &value);
        written
            .map(drop)
            .map_err(|error| Error::Setup(format!("cannot write {value} to {path}"), error.refusal()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirror::NodeWithoutMirror as Node;

    fn cluster(nodes: &str, settings: &str) -> Cluster {
        let settings = settings.parse().unwrap_or_default();
        Cluster { name: "web".into(), settings, ..nodes.parse().unwrap() }
    }

    /// An address that is unused, even by tests that run concurrently.
    fn address() -> String {
        format!("127.0.0.1:{}", uo2cb_test_support::port::reserve())
    }

    #[test]
    fn apply_writes_all_members_and_settings() {
        let node = Node::builder().start().unwrap();
        let settings =
            "idle_timeout_ms=900,keepalive_delay_ms=800,reconnect_delay_ms=5,dead_threshold=7,mode=global";
        cluster(&format!("a:254={},b:0=127.0.0.2:9", address()), settings).apply(&node, "a").unwrap();
        for (file, value) in [
            ("idle_timeout_ms", "900"),
            ("keepalive_delay_ms", "800"),
            ("reconnect_delay_ms", "5"),
            ("heartbeat/dead_threshold", "7"),
            ("heartbeat/mode", "global"),
            ("node/a/num", "254"),
            ("node/a/local", "1"),
            ("node/b/ipv4_address", "127.0.0.2"),
            ("node/b/ipv4_port", "9"),
            ("node/b/local", "0"),
        ] {
            assert_eq!(node.read(format!("cluster/web/{file}")).unwrap().trim_end(), value, "{file}");
        }
    }

    #[test]
    fn errors_name_the_failed_step() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        for (nodes, settings, why) in [
            (
                &*format!("a=127.0.0.1:{port}"),
                "",
                &*format!(
                    "node a cannot listen: port {port} on 127.0.0.1 is in use by another process (EADDRINUSE)"
                ),
            ),
            (
                "a=192.0.2.1:7777",
                "",
                "node a cannot listen: 192.0.2.1 is not an address of this host (EADDRNOTAVAIL)",
            ),
            ("a=127.0.0.1", "dead_threshold=2", "dead_threshold must be at least 3, not 2"),
            (
                "a=127.0.0.1",
                "idle_timeout_ms=5",
                "cannot write 5 to cluster/web/idle_timeout_ms: idle_timeout_ms must be",
            ),
            ("b=127.0.0.1", "", "the local node a is not one of the configured nodes (b)"),
        ] {
            let node = Node::builder().start().unwrap();
            let error = cluster(nodes, settings).apply(&node, "a").unwrap_err().to_string();
            assert!(error.starts_with(why), "{error}");
        }

        let node = Node::builder().user_heartbeat().start().unwrap();
        let slash = Cluster { name: "a/b".into(), ..cluster("a=127.0.0.1", "") };
        assert_eq!(
            slash.apply(&node, "a").unwrap_err().to_string(),
            "the cluster name contains a slash or a NUL byte"
        );
        let error = cluster("a=127.0.0.1", "mode=global").apply(&node, "a").unwrap_err();
        assert_eq!(error.to_string(), "mode=global requires the disk heartbeat");

        let node = Node::builder().user_heartbeat().start().unwrap();
        cluster(&address().replace("127", "a=127"), "mode=local").apply(&node, "a").unwrap();
        let error = cluster("a=127.0.0.1", "").apply(&node, "a").unwrap_err();
        assert!(error.to_string().starts_with("mkdir cluster/web: the name already exists"), "{error}");
    }
}
