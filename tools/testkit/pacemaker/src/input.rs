//! Reads the user's CIB and corosync.conf, normalizes their encoding, and rejects unsupported input with a
//! hint.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use roxmltree::Node;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::text::{self, ByteOrderMark};

use super::cib_query::{Cib, Setting, id, line};
use super::corosync_conf::Section;
use super::tools::Tools;
use super::xml_edit::newlines_only;

/// The path of corosync.conf on a cluster node.
pub const COROSYNC_CONF_PATH: &str = "/etc/corosync/corosync.conf";
/// The path of the CIB on a cluster node.
pub const CIB_PATH: &str = "/var/lib/pacemaker/cib/cib.xml";
const MAX_FILE_MIB: u64 = 16;
const MAX_RESOURCES: usize = 500;
const MAX_FENCE_DEVICES: usize = 100;
/// The words with which the statements of `crm configure show` usually begin.
const CRMSH_KEYWORDS: [&str; 7] = ["node", "primitive", "property", "group", "clone", "ms", "rsc_defaults"];
const CONTENTS_HINT: &str = "pass the cib.xml and corosync.conf files that it contains";
const INVALID_UTF8: &str = "is not valid UTF-8; convert the file with iconv";
const EXPORT_HINT: &str =
    "export the CIB on a cluster node with `pcs cluster cib`, `crm configure show xml` or `cibadmin -Q`";

/// A cluster's CIB and corosync.conf, either as the user supplied them or with a suggested fix applied.
#[derive(Clone, Debug, Default)]
pub struct ClusterFiles {
    pub(crate) conf: Section,
    pub(crate) cib: String,
    /// The user's text, if crmsh has converted it to `cib`.
    crmsh_text: Option<String>,
    /// The path of corosync.conf, for messages that point to a setting.
    pub(crate) conf_path: PathBuf,
    /// The path of the CIB, for error messages.
    pub(crate) cib_path: PathBuf,
}

impl ClusterFiles {
    /// Reads and parses both files. If crmsh is installed, the file `cib` may also hold the output of `crm
    /// configure show`, which is converted to XML.
    pub fn read(corosync: &Path, cib: &Path, tools: &Tools) -> Result<Self, CommandError> {
        let text = read_text(cib)?;
        let conf = read_bytes(corosync)?;
        if let Some(problem) = unreadable_by_corosync(&conf) {
            let why = format!("{problem}, which Corosync cannot read; save the file as plain ASCII text");
            return Err(CommandError::at(corosync, why));
        }
        let conf = decode(corosync, &conf)?;

        let is_statement =
            |line: &str| line.split_once(' ').is_some_and(|(word, _)| CRMSH_KEYWORDS.contains(&word));
        if !text.lines().any(is_statement) || extract_cib(&text).is_ok() {
            return Self::from_text(corosync, &conf, cib, &text)?.require_quorum_provider();
        }
        if !tools.is_installed("crm") {
            let why = format!("not XML, and crmsh is not installed to convert it; {EXPORT_HINT}");
            return Err(CommandError::at(cib, why));
        }

        let xml = tools.convert_crmsh(&text, cib)?;
        Self { crmsh_text: Some(text), ..Self::from_text(corosync, &conf, cib, &xml)? }
            .require_quorum_provider()
    }

    /// Whether `path` holds a CIB or a corosync.conf. Needs none of Pacemaker's tools, so the output of `crm configure
    /// show` is recognized by a `primitive` or `property` statement.
    pub fn is_cluster_file(path: &Path) -> bool {
        let Ok(text) = read_text(path) else { return false };
        if let Ok(xml) = extract_cib(&text) {
            return Cib::parse(&xml).is_ok_and(|cib| cib.root().has_tag_name("cib"));
        }

        let is_corosync = |conf: Section| conf.sections("totem").chain(conf.sections("nodelist")).count() > 0;
        let is_crmsh = |line: &str| line.starts_with("primitive ") || line.starts_with("property ");
        Section::parse(&text).is_ok_and(is_corosync) || text.lines().any(is_crmsh)
    }

    pub(crate) fn with_cib(&self, cib: String) -> Self {
        Self { cib, ..self.clone() }
    }

    pub(crate) fn from_text(
        conf_path: &Path,
        conf: &str,
        cib_path: &Path,
        cib: &str,
    ) -> Result<Self, CommandError> {
        let cib = extract_cib(cib).map_err(|why| CommandError::at(cib_path, why))?;
        if conf.trim_start().starts_with('<') {
            let why =
                format!("this is XML, not a corosync.conf; copy {COROSYNC_CONF_PATH} from a cluster node");
            return Err(CommandError::at(conf_path, why));
        }
        if let Some(line) = find_outside_comments(conf, char::REPLACEMENT_CHARACTER) {
            return Err(CommandError::at(conf_path, format!("line {line} {INVALID_UTF8}")));
        }
        let conf = Section::parse(conf).map_err(|why| CommandError::at(conf_path, why))?;

        let files =
            Self { conf, cib, crmsh_text: None, conf_path: conf_path.into(), cib_path: cib_path.into() };
        files.check_supported()?;
        Ok(files)
    }

    /// Without a quorum provider, Pacemaker cannot connect to Corosync.
    fn require_quorum_provider(self) -> Result<Self, CommandError> {
        if self.conf.value("quorum provider").is_some() {
            return Ok(self);
        }
        let why = "Pacemaker cannot start without a quorum provider; add `provider: corosync_votequorum` to a \
                   section `quorum`";
        Err(CommandError::at(&self.conf_path, why))
    }

    pub(crate) fn parse(&self) -> Result<Cib<'_>, CommandError> {
        Cib::parse(&self.cib)
            .map_err(|error| CommandError::at(&self.cib_path, format!("invalid XML: {error}")))
    }

    fn check_supported(&self) -> Result<(), CommandError> {
        let cib = self.parse()?;
        if !cib.root().has_tag_name("cib") || cib.section("resources").is_none() {
            return Err(CommandError::at(&self.cib_path, format!("not a complete CIB; {EXPORT_HINT}")));
        }

        // Comments, descriptions and the status section have no effect on the check.
        let configuration = cib.root().children().filter(|child| child.has_tag_name("configuration"));
        for element in configuration.flat_map(|section| section.descendants()) {
            let mut settings = element.attributes().filter(|attribute| attribute.name() != "description");
            if let Some(invalid) = settings.find(|one| one.value().contains(char::REPLACEMENT_CHARACTER)) {
                let why = format!("the attribute {} of \"{}\" {INVALID_UTF8}", invalid.name(), id(element));
                return Err(CommandError::at(&self.cib_path, why));
            }
        }

        for (is_device, limit, what) in
            [(false, MAX_RESOURCES, "resources"), (true, MAX_FENCE_DEVICES, "fence devices")]
        {
            if cib.elements("primitive").filter(|one| cib.is_fence_device(*one) == is_device).count() > limit
            {
                let why = format!("more than {limit} {what} are not supported; remove some from the CIB");
                return Err(CommandError::at(&self.cib_path, why));
            }
        }
        Ok(())
    }

    /// Formats the location of an element, such as `cib.xml:5`.
    pub(crate) fn location(&self, node: Node<'_, '_>) -> String {
        let name = display_name(&self.cib_path);
        let line = self.crmsh_text.as_ref().map_or(Some(line(node) as usize), |text| crmsh_line(text, node));
        line.map_or_else(|| name.clone(), |line| format!("{name}:{line}"))
    }

    /// Formats a line number of corosync.conf, such as `corosync.conf:22`.
    pub(crate) fn conf_location(&self, line: usize) -> String {
        format!("{}:{line}", display_name(&self.conf_path))
    }

    /// Whether corosync.conf has `two_node: 1`.
    pub(crate) fn has_two_node(&self) -> bool {
        self.conf.value("quorum two_node") == Some("1")
    }

    /// Formats a setting with its location, such as `stonith-enabled=false (cib.xml:5)`.
    pub(crate) fn quote(&self, setting: Setting<'_>) -> String {
        format!("{}={} ({})", setting.name, setting.value, self.location(setting.node))
    }
}

/// Returns the number of the line in the crmsh `text` that defines `node`. `node` is an element of the CIB
/// that crmsh generated from that text.
fn crmsh_line(text: &str, node: Node<'_, '_>) -> Option<usize> {
    let lines: Vec<_> = text.lines().collect();
    // A statement begins with a keyword, followed by the ID of the element that it defines.
    let defines = |line: &str, id: &str| {
        if line.starts_with([' ', '\t', '#']) {
            return false;
        }
        let name = line.split_whitespace().nth(1);
        name.is_some_and(|name| name.trim_end_matches(':') == id)
    };
    let statement = node.ancestors().find_map(|one| lines.iter().position(|line| defines(line, id(one))));

    let name = match node.tag_name().name() {
        "nvpair" => node.attribute("name")?,
        "op" => "on-fail",
        _ => return statement.map(|index| index + 1),
    };
    let assignment = format!("{name}=");
    let assigns = |line: &&str| line.split_whitespace().any(|word| word.starts_with(&assignment));
    let start = statement.unwrap_or(0);
    lines[start..].iter().position(assigns).map(|offset| start + offset + 1)
}

pub(crate) fn display_name(path: &Path) -> String {
    escape_path(Path::new(path.file_name().unwrap_or_default()))
}

/// Extracts the CIB from `text` as a complete XML document without an XML declaration. Line numbers are
/// preserved.
fn extract_cib(text: &str) -> Result<String, String> {
    // Text copied from a terminal may have shell prompts before and after the XML.
    let begins =
        |line: &str| ["<?xml", "<!--", "<cib", "<configuration"].iter().any(|tag| line.starts_with(tag));
    let before = text.split_inclusive('\n').take_while(|line| !begins(line.trim_start()));
    let (before, rest) = text.split_at(before.map(str::len).sum());
    if rest.is_empty() {
        return Err(format!("not a complete CIB; {EXPORT_HINT}"));
    }

    // Drop the XML declaration, because it may name another encoding and the text is now UTF-8. Also drop the
    // comments around the root element. A tag inside a comment could be mistaken for the root tag.
    let mut body = rest;
    while let Some((_, close)) =
        [("<?xml", "?>"), ("<!--", "-->")].iter().find(|(open, _)| body.trim_start().starts_with(open))
    {
        let Some((_, after)) = body.split_once(close) else { break };
        body = after;
    }
    let empty = newlines_only(before) + &newlines_only(&rest[..rest.len() - body.len()]);

    // `pcs cluster cib --config` prints only the configuration section.
    let is_section = body.trim_start().starts_with("<configuration");
    let body = &body[..end_of(body, if is_section { "</configuration>" } else { "</cib>" })];
    Ok(if is_section {
        format!("{empty}<cib admin_epoch=\"0\" epoch=\"1\" num_updates=\"0\">{body}</cib>")
    } else {
        empty + body
    })
}

/// Returns the offset just after the first `end_tag` outside comments. Returns the length of `text` if there
/// is no such tag.
fn end_of(text: &str, end_tag: &str) -> usize {
    let mut offset = 0;
    while let Some(start) = text[offset..].find('<').map(|found| offset + found) {
        if text[start..].starts_with(end_tag) {
            return start + end_tag.len();
        }
        offset = if text[start..].starts_with("<!--") {
            text[start..].find("-->").map_or(text.len(), |length| start + length)
        } else {
            start + 1
        };
    }
    text.len()
}

fn read_text(path: &Path) -> Result<String, CommandError> {
    decode(path, &read_bytes(path)?)
}

fn read_bytes(path: &Path) -> Result<Vec<u8>, CommandError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take((MAX_FILE_MIB << 20) + 1).read_to_end(&mut bytes));
    read.map_err(|error| read_error(path, error))?;

    if bytes.len() as u64 > MAX_FILE_MIB << 20 {
        let hint = "use `pcs cluster cib --config` to omit the status section";
        return Err(CommandError::at(path, format!("is larger than {MAX_FILE_MIB} MiB; {hint}")));
    }
    Ok(bytes)
}

/// Finds what [`decode`] would correct in a corosync.conf, but Corosync does not.
fn unreadable_by_corosync(conf: &[u8]) -> Option<String> {
    match ByteOrderMark::of(conf) {
        Some(ByteOrderMark::Utf16) => Some("the file is in UTF-16".into()),
        Some(ByteOrderMark::Utf8) => Some("the file begins with a byte order mark".into()),
        None => find_outside_comments(&text::decode(conf), '\u{a0}')
            .map(|line| format!("line {line} has a no-break space (U+00A0)")),
    }
}

/// Returns the number of the first line of a corosync.conf that contains `wanted` and is not a comment.
fn find_outside_comments(conf: &str, wanted: char) -> Option<usize> {
    let is_comment = |line: &str| line.trim_start_matches([' ', '\t']).starts_with('#');
    conf.lines().position(|line| line.contains(wanted) && !is_comment(line)).map(|index| index + 1)
}

/// Adds a hint to the errors that have a common cause.
fn read_error(path: &Path, error: io::Error) -> CommandError {
    match error.kind() {
        ErrorKind::IsADirectory => CommandError::at(path, format!("is a directory; {CONTENTS_HINT}")),
        ErrorKind::NotFound | ErrorKind::PermissionDenied if path.ends_with(&CIB_PATH[1..]) => {
            CommandError::at(
                path,
                format!("{error}; {EXPORT_HINT}, and pass the file to `uo2cb lab check-pacemaker`"),
            )
        }
        ErrorKind::NotFound if path.ends_with(&COROSYNC_CONF_PATH[1..]) => {
            CommandError::at(path, format!("{error}; pass your cluster's corosync.conf with --corosync"))
        }
        _ => CommandError::at(path, error),
    }
}

/// Converts the contents of the file `path` to text with Unix line endings.
fn decode(path: &Path, bytes: &[u8]) -> Result<String, CommandError> {
    let text = text::decode(bytes);
    let text = text.trim_end_matches(['\0', '\x1a']);
    if text.contains('\0') {
        return Err(CommandError::at(path, "is not a text file in UTF-8; extract or convert it first"));
    }

    // Text copied from a web page may be indented with non-breaking spaces.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n").replace('\u{a0}', " "))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const CONFIGURATION: &str =
        "<configuration>\n<resources><primitive id='grün'/></resources></configuration>";

    fn files(name: &str, bytes: &[u8]) -> Result<ClusterFiles, String> {
        let dir = tempfile::tempdir().unwrap();
        let [conf, cib] = ["corosync.conf", name].map(|name| dir.path().join(name));
        fs::write(&conf, "quorum {\n\tprovider: corosync_votequorum\n}\n").unwrap();
        fs::write(&cib, bytes).unwrap();
        // This root file system has no crmsh.
        ClusterFiles::read(&conf, &cib, &Tools { root: Some(dir.path().into()) })
            .map_err(|error| error.message)
    }

    #[test]
    fn invalid_input_is_rejected_with_a_hint() {
        let repeated = |xml: &str, count| {
            format!("<cib><configuration><resources>{}</resources></configuration></cib>", xml.repeat(count))
        };
        for (name, text, why) in [
            ("a", &b"[root@a]$ crm configure show\nnode 1: a\n"[..], "crmsh is not installed"),
            ("a", b"Cluster Name: x\n", EXPORT_HINT),
            ("a", b"#!/bin/sh\nset -e\nsudo pcs resource create x\n", EXPORT_HINT),
            ("a", b"totem {\n}\n", "not a complete CIB"),
            ("a", b"\n", "not a complete CIB"),
            ("report.tar.gz", b"\x1f\x8b\x08\0\x03", "is not a text file in UTF-8"),
            (
                "report.tar",
                format!("cib.xml\0\0\n{}", repeated("", 0)).as_bytes(),
                "is not a text file in UTF-8",
            ),
            ("pe-input-1.bz2", b"BZh9", "not a complete CIB"),
            ("a", b"<\0c\0i\0b\0/\0>\0", "is not a text file in UTF-8"),
            (
                "a",
                b"<configuration><resources id='gr\xfcn'/></configuration>",
                "id of \"gr\u{fffd}n\" is not valid UTF-8",
            ),
            ("a", b"<resources/>", "not a complete CIB"),
            ("a", b"<cib/>", "not a complete CIB"),
            ("a", b"<cib><a></cib>", "invalid XML: "),
            ("a", repeated("<primitive/>", 501).as_bytes(), "more than 500 resources"),
            ("a", repeated("<primitive class='stonith'/>", 101).as_bytes(), "more than 100 fence devices"),
            ("a", repeated("<a>", 100_000).as_bytes(), "invalid XML: "),
        ] {
            let message = files(name, text).unwrap_err();
            assert!(message.contains(why), "{message}");
        }

        let message = read_text(Path::new("/dev/zero")).unwrap_err().message;
        assert!(message.starts_with("/dev/zero: is larger than 16 MiB"), "{message}");
    }

    #[test]
    fn text_that_corosync_cannot_read_is_named() {
        for (conf, problem) in [
            ("totem {\n\u{a0}token: 1\n}\n", Some("line 2 has a no-break space (U+00A0)")),
            ("\u{a0}# a comment\n", Some("line 1 has a no-break space (U+00A0)")),
            ("\u{feff}totem {\n}\n", Some("the file begins with a byte order mark")),
            ("\t# 5\u{a0}s\ntotem {\r\n}\r\n", None),
        ] {
            assert_eq!(unreadable_by_corosync(conf.as_bytes()).as_deref(), problem, "{conf:?}");
        }
        assert_eq!(unreadable_by_corosync(b"\xff\xfet\0").unwrap(), "the file is in UTF-16");
    }

    #[test]
    fn latin1_is_accepted_only_in_comments() {
        let cib = b"<?xml version='1.0' encoding='ISO-8859-1'?>\n<configuration><!-- gr\xfcn -->\
                    <resources><primitive id='a' description='gr\xfcn'/></resources></configuration>";
        let cib = files("cib.xml", cib).unwrap().cib;
        let read = |conf: &[u8]| {
            let path = Path::new("conf");
            ClusterFiles::from_text(path, &decode(path, conf)?, Path::new("cib.xml"), &cib)
        };

        assert!(read(b"totem {\n\t# gr\xfcn\n}\n").is_ok());
        let message = read(b"totem {\n\tcluster_name: gr\xfcn\n}\n").unwrap_err().message;
        assert!(message.starts_with("conf: line 2 is not valid UTF-8"), "{message}");
    }

    #[test]
    fn settings_are_located_in_crmsh_text() {
        let text = "primitive a Dummy \\\n\tmeta requires=quorum\nprimitive b Dummy \\\n\tmeta requires=nothing\n\
                    location ban b -inf: n1\nproperty stonith-enabled=false\n";
        let xml = "<cib><configuration><nvpair id='fencing' name='stonith-enabled'/><rsc_location id='ban'/>
            <primitive id='b'><nvpair id='requires' name='requires'/></primitive></configuration></cib>";
        let cib = Cib::parse(xml).unwrap();

        let line_of = |id| crmsh_line(text, cib.by_id(id).unwrap());
        assert_eq!(line_of("requires"), Some(4));
        assert_eq!(line_of("ban"), Some(5));
        assert_eq!(line_of("fencing"), Some(6));
    }

    #[test]
    fn encodings_line_endings_and_prompts_are_normalized() {
        let plain = format!("\n<cib>{CONFIGURATION}</cib>");
        let declared = |name| format!("<?xml version='1.0' encoding='{name}'?>{plain}");
        let utf16 =
            |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();

        for bytes in [
            format!("\u{feff}{}\x1a", plain.replace('\n', "\r\n")).into_bytes(),
            plain.replace('\n', "\r").replace(' ', "\u{a0}").into_bytes(),
            format!("[root@a ~]# cibadmin -Q{plain}\n[root@a ~]# ").into_bytes(),
            format!("\n{CONFIGURATION}\n").into_bytes(),
            format!("<!-- saved on Monday -->\n{CONFIGURATION}").into_bytes(),
            format!("{plain}\n<!-- nothing after </cib> -->").into_bytes(),
            plain.replace("<resources>", "<!-- </cib> --><resources>").into_bytes(),
            utf16(&format!("\u{feff}{}", declared("UTF-16")), u16::to_le_bytes),
            utf16(&format!("\u{feff}{plain}"), u16::to_be_bytes),
        ] {
            let files = files("cib.xml", &bytes).unwrap();
            assert_eq!(files.location(files.parse().unwrap().by_id("grün").unwrap()), "cib.xml:3");
            assert!(!files.cib.contains("encoding"), "{}", files.cib);
        }
    }
}
