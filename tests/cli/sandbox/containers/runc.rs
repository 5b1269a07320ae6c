//! Starts containers in runc, configured as Docker or Podman would from the options of their `run` commands.
//!
//! A container has an overlay root with the host's read-only /usr, runc's masked paths, a `noexec` /dev/shm of 64 MiB
//! and only a loopback interface. Its PID 1 reaps no orphans. AppArmor and SELinux are not applied.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::common::{TestEnv, ok, program, require_file, require_root, stdout_lines};
use crate::integrations::ci_examples::copy_examples;

const RUNC: &str = "/usr/sbin/runc";
const PODMAN_CAPABILITIES: &str =
    "CHOWN DAC_OVERRIDE FOWNER FSETID KILL NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";
pub(super) const SEARCH_PATH: &str = "/uo2cb:/usr/sbin:/usr/bin";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Engine {
    Docker,
    Podman,
}

impl Engine {
    fn capabilities(self) -> Vec<String> {
        let additional = if self == Self::Docker { "AUDIT_WRITE MKNOD NET_RAW" } else { "" };
        let names = PODMAN_CAPABILITIES.split_whitespace().chain(additional.split_whitespace());
        names.map(|name| format!("CAP_{name}")).collect()
    }

    /// tests/run provides both files.
    fn seccomp_profile(self) -> &'static str {
        match self {
            Self::Docker => concat!(env!("CARGO_TARGET_TMPDIR"), "/docker-seccomp.json"),
            Self::Podman => "/usr/share/containers/seccomp.json",
        }
    }
}

pub(super) struct Container {
    /// `runc run`. PID 1 is cat(1) on its standard input, so the container also exits if the test is killed.
    runc: Child,
    name: String,
    env: TestEnv,
}

impl Container {
    pub(super) fn start(engine: Engine, options: &str) -> Self {
        require_root();
        require_file(RUNC);
        require_file(engine.seccomp_profile());

        let env = TestEnv::new();
        create_image(&env);
        ok(env.external(RUNC).arg("spec"));
        let mut spec = serde_json::from_str(&env.read("config.json")).unwrap();
        add_files(&mut spec, &env);
        apply_options(&mut spec, engine, options);
        env.write("config.json", spec.to_string());

        let name = format!("uo2cb-test{}", env.dir.path().file_name().unwrap().to_str().unwrap());
        let script =
            "mount -t overlay overlay -o lowerdir=image,upperdir=upper,workdir=work rootfs; exec \"$@\"";
        let mut command = env.external("unshare");
        command.args(["--mount", "sh", "-ec", script, "sh", RUNC, "--root", "state", "run", &name]);
        let mut runc = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();

        runc.stdin.as_ref().unwrap().write_all(b"started\n").unwrap();
        assert_eq!(stdout_lines(&mut runc).next().as_deref(), Some("started"), "{engine:?} {options}");
        Self { runc, name, env }
    }

    /// One step of a CI job: a shell that stops at the first error.
    pub(super) fn shell(&self, script: &str) -> Command {
        let mut command = self.env.external(RUNC);
        command.args(["--root", "state", "exec", &self.name, "sh", "-ec", script]);
        command
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // This closes the standard input first.
        let _ = self.runc.wait();
    }
}

fn create_image(env: &TestEnv) {
    env.create_dirs(&["rootfs", "upper", "work", "image"]);
    copy_examples(env);
    for (dir, mode) in [
        ("upper", 0o755),
        ("ci", 0o777),
        ("image/etc", 0o755),
        ("image/run", 0o755),
        ("image/var", 0o755),
        ("image/tmp", 0o1777),
        ("image/var/tmp", 0o1777),
    ] {
        fs::create_dir_all(env.path(dir)).unwrap();
        fs::set_permissions(env.path(dir), Permissions::from_mode(mode)).unwrap();
    }

    for dir in ["bin", "sbin", "lib", "lib64"] {
        symlink(Path::new("usr").join(dir), env.path("image").join(dir)).unwrap();
    }
    symlink("/proc/mounts", env.path("image/etc/mtab")).unwrap();
    env.write("image/etc/passwd", "root:x:0:0::/:/bin/sh\nci:x:2000:0::/builds:/bin/sh\n");
    env.write("hosts", "127.0.0.1 localhost runc\n");
}

fn add_files(spec: &mut Value, env: &TestEnv) {
    for (source, target, mode) in [
        ("/usr".into(), "/usr", "ro"),
        (program(), "/uo2cb/uo2cb", "ro"),
        (env.path("hosts"), "/etc/hosts", "rw"),
        (env.path("ci"), "/builds", "rw"),
    ] {
        let mount =
            json!({"type": "bind", "source": source, "destination": target, "options": ["bind", mode]});
        push(&mut spec["mounts"], mount);
    }
}

fn apply_options(spec: &mut Value, engine: Engine, options: &str) {
    let environment = [&format!("PATH={SEARCH_PATH}"), "UO2CB_CONSUMER_TIMEOUT=60s"];
    spec["process"] =
        json!({"args": ["cat"], "cwd": "/builds", "env": environment, "user": {"uid": 0, "gid": 0}});
    spec["root"]["readonly"] = false.into();
    let mut capabilities = engine.capabilities();
    let mut has_seccomp = true;

    let mut words = options.split_whitespace();
    while let Some(option) = words.next() {
        if option == "--read-only" {
            spec["root"]["readonly"] = true.into();
            continue;
        }
        match (option, words.next().unwrap()) {
            ("--user", uid) => spec["process"]["user"]["uid"] = uid.parse::<u32>().unwrap().into(),
            ("--env", variable) => push(&mut spec["process"]["env"], variable.into()),
            ("--cap-add", name) => capabilities.push(format!("CAP_{name}")),
            ("--cap-drop", name) => capabilities.retain(|held| *held != format!("CAP_{name}")),
            ("--tmpfs", path) => {
                let flags = ["nosuid", "nodev", "noexec"];
                let mount =
                    json!({"type": "tmpfs", "source": "tmpfs", "destination": path, "options": flags});
                push(&mut spec["mounts"], mount);
            }
            ("--device", "/dev/fuse") => add_fuse_device(&mut spec["linux"]),
            ("--security-opt", "seccomp=unconfined") => has_seccomp = false,
            ("--security-opt", "apparmor=unconfined") => {}
            ("--security-opt", "no-new-privileges") => spec["process"]["noNewPrivileges"] = true.into(),
            ("--security-opt", "systempaths=unconfined") => {
                spec["linux"]["maskedPaths"] = json!([]);
                spec["linux"]["readonlyPaths"] = json!([]);
            }
            other => panic!("unknown container option {other:?}"),
        }
    }

    let held = if spec["process"]["user"]["uid"] == 0 { &capabilities[..] } else { &[] };
    spec["process"]["capabilities"] = json!({"bounding": capabilities, "effective": held, "permitted": held});
    if has_seccomp {
        spec["linux"]["seccomp"] = seccomp_filter(engine, &capabilities);
    }
}

fn add_fuse_device(linux: &mut Value) {
    linux["devices"] =
        json!([{"type": "c", "major": 10, "minor": 229, "path": "/dev/fuse", "fileMode": 0o666}]);
    let rule = json!({"type": "c", "major": 10, "minor": 229, "allow": true, "access": "rwm"});
    push(&mut linux["resources"]["devices"], rule);
}

/// Selects the rules of the engine's profile that apply to these capabilities on x86-64.
fn seccomp_filter(engine: Engine, capabilities: &[String]) -> Value {
    let mut profile: Value = serde_json::from_slice(&fs::read(engine.seccomp_profile()).unwrap()).unwrap();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let is_held = |name: &Value| capabilities.iter().any(|held| name == held);

    profile["syscalls"].as_array_mut().unwrap().retain(|rule| {
        let includes = &rule["includes"];
        let excludes = &rule["excludes"];
        let architectures = list(&includes["arches"]);
        (architectures.is_empty() || architectures.contains(&"amd64".into()))
            && !list(&excludes["arches"]).contains(&"amd64".into())
            && list(&includes["caps"]).iter().all(is_held)
            && !list(&excludes["caps"]).iter().any(is_held)
    });
    profile["architectures"] = json!(["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"]);
    profile
}

fn push(array: &mut Value, element: Value) {
    array.as_array_mut().unwrap().push(element);
}
