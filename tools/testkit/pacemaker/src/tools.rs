//! Runs Pacemaker's command-line tools on a copy of a CIB. No tool contacts a cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use uo2cb_sys::dir_tree::TempDir;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::which;

/// The Pacemaker installation that the check uses.
#[derive(Clone, Debug, Default)]
pub struct Tools {
    /// The root file system of the installation, if it is not the host's.
    pub root: Option<PathBuf>,
}

/// A private temporary directory with a copy of a CIB. The copy may contain passwords.
pub(crate) struct Workspace<'a> {
    tools: &'a Tools,
    dir: TempDir,
}

pub(crate) const CIB_FILE: &str = "cib.xml";

/// Removes the environment variables that would direct Pacemaker's tools to another cluster or to one of the
/// user's files.
pub fn clear_cib_env(command: &mut Command) -> &mut Command {
    let names = std::env::vars_os().map(|(name, _)| name);
    let is_pacemaker = |name: &[u8]| name.starts_with(b"CIB_") || name.starts_with(b"PCMK_");
    names.filter(|name| is_pacemaker(name.as_encoded_bytes())).fold(command, Command::env_remove)
}

impl Tools {
    /// Returns the host's path for an absolute path of the installation.
    pub fn path(&self, path: &str) -> PathBuf {
        self.root.as_deref().unwrap_or(Path::new("/")).join(path.trim_start_matches('/'))
    }

    pub(crate) fn is_installed(&self, program: &str) -> bool {
        match self.root {
            // Do not follow symbolic links, which may resolve only inside the chroot.
            Some(_) => ["usr/sbin", "usr/bin", "sbin", "bin"]
                .iter()
                .any(|dir| self.path(dir).join(program).symlink_metadata().is_ok()),
            None => which::find(program).is_some(),
        }
    }

    pub(crate) fn check_installed(&self, quorum_device: bool) -> Result<(), CommandError> {
        let mut needed = vec![
            ("pacemakerd", "pacemaker"),
            ("crm_simulate", "pacemaker-cli-utils"),
            ("corosync", "corosync"),
            ("ip", "iproute2"),
        ];
        if quorum_device {
            needed.extend([("corosync-qnetd", "corosync-qnetd"), ("corosync-qdevice", "corosync-qdevice")]);
        }

        let (programs, packages): (Vec<_>, Vec<_>) =
            needed.into_iter().filter(|(program, _)| !self.is_installed(program)).unzip();
        if programs.is_empty() {
            return Ok(());
        }

        let why = format!(
            "cannot find {}; run `apt install {}` (no configuration is needed)",
            programs.join(", "),
            packages.join(" ")
        );
        Err(self.root.as_ref().map_or_else(|| CommandError::new(&why), |root| CommandError::at(root, &why)))
    }

    pub(crate) fn workspace(&self, cib: &str) -> Result<Workspace<'_>, CommandError> {
        let parent = if self.root.is_some() { self.path("/var/tmp") } else { std::env::temp_dir() };
        let dir = TempDir::create(&parent, ".tmp");
        let workspace =
            Workspace { tools: self, dir: dir.map_err(|error| CommandError::at(&parent, error))? };
        workspace.write(CIB_FILE, cib).map(|()| workspace)
    }

    /// Upgrades a CIB to the installed schema. If Pacemaker rejects the CIB, fails with its first error
    /// message. `source` is the file that the message names.
    pub(crate) fn upgrade(&self, cib: &str, source: &Path) -> Result<String, CommandError> {
        let workspace = self.workspace(cib)?;
        if workspace.run("cibadmin", &["--upgrade", "--force"])?.status.success() {
            return workspace.read(CIB_FILE);
        }
        let output = workspace.run("crm_verify", &["-Vx", &workspace.path(CIB_FILE)])?;
        let why = workspace.first_error(&output);
        Err(CommandError::at(source, format!("Pacemaker rejected the CIB: {why}")))
    }

    /// Converts the output of `crm configure show` to a CIB. Requires crmsh.
    pub(crate) fn convert_crmsh(&self, text: &str, source: &Path) -> Result<String, CommandError> {
        let workspace = self.workspace("")?;
        workspace.write(CIB_FILE, &workspace.stdout("cibadmin", &["--empty"])?)?;
        workspace.write("cib.crm", &format!("{text}\n"))?;
        let args = ["--force", "--display=plain", "configure", "load", "replace", &workspace.path("cib.crm")];
        let output = workspace.run("crm", &args)?;
        // With `--force`, crmsh accepts agents that are not installed on this host.
        if output.status.success() {
            return workspace.read(CIB_FILE);
        }

        // Cut off the part of the message that quotes the statement, because it may contain a password.
        let error = workspace.first_error(&output);
        let why = [" parsing '", "Unknown arguments", " near <"]
            .iter()
            .fold(&*error, |text, quote| text.split(quote).next().unwrap_or(text));
        // Omit crmsh's own number, which counts statements instead of lines.
        let why = why.trim_start_matches("ERROR: ").trim_start_matches(|char: char| char.is_ascii_digit());
        let why = why.trim_matches([' ', ':']);
        let line = rejected_line(text, &error).map(|line| format!("line {line}: ")).unwrap_or_default();
        let why =
            format!("{line}crmsh cannot convert this text: {why}; correct it, or export the CIB as XML");
        Err(CommandError::at(source, why))
    }

    pub(crate) fn version(&self) -> Result<String, CommandError> {
        let text = self.workspace("")?.stdout("crm_simulate", &["--version"])?;
        Ok(text.split_whitespace().nth(1).unwrap_or_default().to_owned())
    }
}

/// The number of the line that begins the statement which crmsh's `error` quotes, or whose ID it names.
fn rejected_line(text: &str, error: &str) -> Option<usize> {
    let quoted = error.split_once(" parsing '").map(|(_, statement)| statement.trim_end_matches('\''));
    let is_rejected = |line: &str| match quoted {
        Some(statement) => line.split_whitespace().take(2).eq(statement.split_whitespace().take(2)),
        None => {
            let id = line.split_whitespace().nth(1).filter(|_| line.starts_with(char::is_alphabetic));
            // Such a message begins with the kind and the ID of the statement, or with the ID alone.
            id.is_some_and(|id| {
                error
                    .split([' ', ':'])
                    .filter(|word| !word.is_empty())
                    .take(3)
                    .any(|word| word == id.trim_end_matches(':'))
            })
        }
    };
    text.lines().position(is_rejected).map(|index| index + 1)
}

impl Workspace<'_> {
    /// Returns the path under which the tools see a file of this workspace.
    pub(crate) fn path(&self, name: &str) -> String {
        let path = self.dir.path().join(name);
        let inside = self.tools.root.as_ref().and_then(|root| path.strip_prefix(root).ok());
        let inside = inside.map(|inside| Path::new("/").join(inside));
        inside.unwrap_or(path).to_string_lossy().into_owned()
    }

    fn write(&self, name: &str, text: &str) -> Result<(), CommandError> {
        let path = self.dir.path().join(name);
        fs::write(&path, text).map_err(|error| CommandError::at(&path, error))
    }

    pub(crate) fn read(&self, name: &str) -> Result<String, CommandError> {
        let path = self.dir.path().join(name);
        fs::read_to_string(&path).map_err(|error| CommandError::at(&path, error))
    }

    pub(crate) fn run(&self, program: &str, args: &[impl AsRef<str>]) -> Result<Output, CommandError> {
        let mut command = which::command(if self.tools.root.is_some() { "chroot" } else { program });
        if let Some(root) = &self.tools.root {
            command.arg(root).arg(program);
        }
        clear_cib_env(&mut command).args(args.iter().map(AsRef::as_ref)).env("CIB_file", self.path(CIB_FILE));
        // Make the tools write their scratch files to the private workspace, because those files are copies
        // of the CIB.
        command.envs(["CIB_shadow_dir", "HOME", "TMPDIR"].map(|name| (name, self.path(""))));
        let output = command.stdin(Stdio::null()).output();
        output.map_err(|error| CommandError::new(format!("cannot run {program}: {error}")))
    }

    pub(crate) fn stdout(&self, program: &str, args: &[impl AsRef<str>]) -> Result<String, CommandError> {
        let output = self.run(program, args)?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(CommandError::new(format!("{program} failed: {}", self.first_error(&output))))
        }
    }

    fn first_error(&self, output: &Output) -> String {
        let text = [&output.stderr, &output.stdout].map(|bytes| String::from_utf8_lossy(bytes)).join("\n");
        let text = text.replace(&format!("{}:", self.path(CIB_FILE)), "line ");
        // crmsh ignores --display for its labels.
        let text = text.replace("\x1b[31m", "").replace("\x1b[33m", "").replace("\x1b[0m", "");
        // An agent that this host lacks is harmless.
        let is_about_agent =
            |line: &str| line.contains("got no meta-data") || line.contains("no such resource agent");
        let is_message = |line: &&str| !line.is_empty() && !line.starts_with('<') && !is_about_agent(line);
        let mut lines = text.lines().map(str::trim).filter(is_message);
        let error = lines.clone().find(|line| line.to_lowercase().contains("error"));
        error.or_else(|| lines.next()).map_or_else(|| output.status.to_string(), str::to_owned)
    }
}

#[test]
fn the_line_that_crmsh_rejects_is_found() {
    let text = "node 1: a\n\nprimitive v Dummy \\\n  op foo\norder o1 v w\nroot@a:~# \n";
    for (error, line) in [
        ("ERROR: 2: syntax in primitive: Attribute order error parsing 'primitive v Dummy op foo'", Some(3)),
        ("ERROR: 4: syntax: Unknown command near <root@a:~#> parsing 'root@a:~#'", Some(6)),
        ("ERROR: constraint o1 references a resource w which doesn't exist", Some(5)),
        ("ERROR: CIB did not pass schema validation", None),
    ] {
        assert_eq!(rejected_line(text, error), line, "{error}");
    }
}
