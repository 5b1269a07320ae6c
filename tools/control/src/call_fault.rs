//! Rules that make calls on the trees fail, wait or hang, and their text form.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use uo2cb_core::Errno;

/// The calls that a rule can select.
const CALLS: [&str; 6] = ["mkdir", "rmdir", "symlink", "unlink", "write", "read"];
/// For the stack check, the calls on a symlink to the local node, or to another one.
const LINK_CALLS: [&str; 4] = ["symlink-own", "symlink-peer", "unlink-own", "unlink-peer"];
/// A request to the control socket must have room for a rule.
const MAX_RULE_BYTES: usize = 1024;
const MAX_ERRNO: i32 = 133;
/// The number of rules that a node accepts.
pub const MAX_RULES: usize = 64;
/// Second names that errno.h has for an error.
const ERRNO_ALIASES: [(&str, &str); 3] =
    [("ENOTSUP", "EOPNOTSUPP"), ("EWOULDBLOCK", "EAGAIN"), ("EDEADLOCK", "EDEADLK")];
/// The kernel's directories, each with its path from the root of a tree.
const KERNEL_DIRS: [(&str, &str); 5] = [
    ("/sys/kernel/config", ""),
    ("/sys/kernel/debug", ""),
    ("/sys/fs/o2cb", "/fs/o2cb"),
    ("/sys/fs/ocfs2", "/fs/ocfs2"),
    ("/sys/o2cb", "/fs/o2cb"),
];

/// The error for more than [`MAX_RULES`] rules.
pub fn too_many_rules() -> String {
    format!("a node can have at most {MAX_RULES} call faults; remove them with `none`")
}

/// A rule that injects a fault into calls on a node's mounted trees. Parse one from the syntax in
/// [`CallFault::HELP`]:
///
/// ```
/// # use uo2cb_control as uo2cb;
/// let second_node_fails: uo2cb::CallFault = "mkdir:node/*=ENOMEM@2".parse()?;
/// # Ok::<(), uo2cb::CallFaultError>(())
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CallFault {
    text: String,
    calls: Vec<&'static str>,
    pattern: String,
    #[doc(hidden)]
    pub effect: Effect,
    /// The numbers of the matching calls that are affected, counted from 1.
    #[doc(hidden)]
    pub numbers: RangeInclusive<u64>,
}

/// What a rule does to a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Fails the call with this error.
    Fail(Errno),
    /// Blocks the caller before the call takes effect.
    Before(Wait),
    /// Blocks the caller after the call has taken effect.
    After(Wait),
}

/// How long a rule blocks the caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// For this time.
    For(Duration),
    /// Until a signal arrives or the rule is removed.
    Hang,
}

/// The reason why a text is not a [`CallFault`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallFaultError {
    /// The rule lacks one of its parts.
    #[error("expected CALLS:PATH=EFFECT[@N], such as mkdir:node/*=ENOMEM@2")]
    Syntax,
    /// The rule is too long.
    #[error("a rule can have at most {MAX_RULE_BYTES} bytes")]
    TooLong,
    /// A call is unknown.
    #[error("unknown call `{0}`; expected mkdir, rmdir, symlink, unlink, write, read or *")]
    Call(String),
    /// The pattern can match no path.
    #[error("the path `{0}` can never match; give the end of a path in the tree, such as node/*")]
    Path(String),
    /// The effect is unknown.
    #[error(
        "unknown effect `{0}`; expected an errno such as EIO, delay:TIME, delay-after:TIME, hang or hang-after"
    )]
    Effect(String),
    /// The time of a delay is invalid.
    #[error("invalid delay `{0}`; expected a time with a unit, such as 500ms")]
    Time(String),
    /// The number after `@` is invalid.
    #[error("invalid call number `{0}`; the first matching call is @1")]
    Number(String),
    /// The rule would fail a write with EAGAIN, which libo2cb would retry forever.
    #[error(
        "a write to the tree cannot fail with EAGAIN; choose another error, or list only the other calls, as in \
         mkdir,rmdir,symlink,unlink,read:*=EAGAIN"
    )]
    WriteWithEagain,
}

impl CallFault {
    /// A description of the syntax, for help texts.
    pub const HELP: &str = "\
A rule is CALLS:PATH=EFFECT. Add @N for only the Nth matching call, or
@N.. for the Nth and all later ones. Example: mkdir:node/*=ENOMEM@2

CALLS  mkdir, rmdir, symlink, unlink, write, read; several with
       commas, or * for all
PATH   The last components of the path, with * and ? as in a shell.
       A leading / stands for the root of the tree, unless the path
       starts with /sys.
EFFECT is one of:
  ENOMEM, EIO, ...   Fail with this errno and change nothing
  delay:TIME         Wait, then make the call
  delay-after:TIME   Make the call, then wait before returning
  hang, hang-after   The same, until a signal arrives or the rule is
                     removed. After a signal, `hang` fails with EINTR";

    /// The text of a rule that leaves `count` more matching calls alone before it takes effect.
    #[doc(hidden)]
    pub fn postponed(&self, count: u64) -> String {
        if count == 0 {
            return self.text.clone();
        }
        let (selection, effect) = self.text.rsplit_once('=').unwrap_or_default();
        let effect = effect.split('@').next().unwrap_or_default();
        let first = self.numbers.start().saturating_add(count);
        let is_lasting = self.numbers.start() != self.numbers.end();
        format!("{selection}={effect}@{first}{}", if is_lasting { ".." } else { "" })
    }

    /// Whether the rule selects this call. `path` is relative to the root of the tree.
    #[doc(hidden)]
    pub fn matches(&self, call: &str, path: &[u8]) -> bool {
        if !self.calls.contains(&call) {
            return false;
        }

        let mut names = path.rsplit(|byte| *byte == b'/');
        for pattern in self.pattern.trim_start_matches('/').rsplit('/') {
            if !names.next().is_some_and(|name| matches_name(pattern.as_bytes(), name)) {
                return false;
            }
        }
        !self.pattern.starts_with('/') || names.next().is_none()
    }
}

/// Matches one component of a path. On a mismatch, only the latest `*` has to take more bytes.
fn matches_name(pattern: &[u8], name: &[u8]) -> bool {
    let mut in_pattern = 0;
    let mut in_name = 0;
    let mut latest_star = None;
    while in_name < name.len() {
        match pattern.get(in_pattern) {
            Some(b'*') => {
                in_pattern += 1;
                latest_star = Some((in_pattern, in_name));
            }
            Some(b'?') => {
                in_pattern += 1;
                in_name += first_char_len(&name[in_name..]);
            }
            Some(byte) if *byte == name[in_name] => {
                in_pattern += 1;
                in_name += 1;
            }
            _ => {
                let Some((after_star, taken_until)) = &mut latest_star else { return false };
                *taken_until += first_char_len(&name[*taken_until..]);
                in_pattern = *after_star;
                in_name = *taken_until;
            }
        }
    }
    pattern[in_pattern..].iter().all(|byte| *byte == b'*')
}

/// A byte that is not UTF-8 counts as one character.
fn first_char_len(name: &[u8]) -> usize {
    name.utf8_chunks().next().and_then(|chunk| chunk.valid().chars().next()).map_or(1, char::len_utf8)
}

impl FromStr for CallFault {
    type Err = CallFaultError;

    fn from_str(text: &str) -> Result<Self, CallFaultError> {
        let text = text.trim();
        if text.len() > MAX_RULE_BYTES {
            return Err(CallFaultError::TooLong);
        }
        let (calls, rest) = text.split_once(':').ok_or(CallFaultError::Syntax)?;
        let (pattern, effect) = rest.rsplit_once('=').ok_or(CallFaultError::Syntax)?;

        let (effect, numbers) = match effect.split_once('@') {
            None => (effect, 1..=u64::MAX),
            Some((effect, numbers)) => (effect, parse_numbers(numbers)?),
        };

        let rule = Self {
            text: text.into(),
            calls: parse_calls(calls)?,
            pattern: parse_pattern(pattern)?,
            effect: parse_effect(effect)?,
            numbers,
        };
        if rule.effect == Effect::Fail(Errno::EAGAIN) && rule.calls.contains(&"write") {
            return Err(CallFaultError::WriteWithEagain);
        }
        Ok(rule)
    }
}

fn parse_numbers(text: &str) -> Result<RangeInclusive<u64>, CallFaultError> {
    let open_range = text.strip_suffix("..");
    match open_range.unwrap_or(text).parse() {
        Ok(first @ 1..) if open_range.is_some() => Ok(first..=u64::MAX),
        Ok(only @ 1..) => Ok(only..=only),
        _ => Err(CallFaultError::Number(text.into())),
    }
}

fn parse_calls(text: &str) -> Result<Vec<&'static str>, CallFaultError> {
    if text == "*" {
        return Ok(CALLS.into());
    }
    // The log calls a write `store`, as configfs does.
    let find = |name: &str| {
        let wanted = if name == "store" { "write" } else { name };
        let mut known = CALLS.into_iter().chain(LINK_CALLS);
        known.find(|call| *call == wanted).ok_or_else(|| CallFaultError::Call(name.into()))
    };
    text.split(',').map(str::trim).map(find).collect()
}

fn parse_pattern(text: &str) -> Result<String, CallFaultError> {
    let in_tree = KERNEL_DIRS.iter().find_map(|(dir, in_tree)| {
        let rest = text.strip_prefix(dir).filter(|rest| rest.starts_with('/'))?;
        Some(format!("{in_tree}{rest}"))
    });
    let pattern = in_tree.as_deref().unwrap_or(text).trim_end_matches('/');
    let is_outside = pattern.starts_with("/sys/") || pattern.starts_with("/proc/");
    let names = pattern.strip_prefix('/').unwrap_or(pattern);
    if is_outside || names.split('/').any(|name| matches!(name, "" | "." | "..")) {
        return Err(CallFaultError::Path(text.into()));
    }
    Ok(pattern.into())
}

fn parse_effect(text: &str) -> Result<Effect, CallFaultError> {
    let wait = |time: &str| match uo2cb_blockio::duration(time) {
        Ok(duration) if time.ends_with(char::is_alphabetic) => Ok(Wait::For(duration)),
        _ => Err(CallFaultError::Time(time.into())),
    };
    match text.split_once(':') {
        Some(("delay", time)) => return Ok(Effect::Before(wait(time)?)),
        Some(("delay-after", time)) => return Ok(Effect::After(wait(time)?)),
        None if text == "hang" => return Ok(Effect::Before(Wait::Hang)),
        None if text == "hang-after" => return Ok(Effect::After(Wait::Hang)),
        _ => {}
    }

    let alias = ERRNO_ALIASES.iter().find(|(alias, _)| alias.eq_ignore_ascii_case(text));
    let wanted = alias.map_or(text, |(_, name)| name);
    let is_named = |errno: &Errno| errno.name().is_some_and(|name| name.eq_ignore_ascii_case(wanted));
    let errno = (1..=MAX_ERRNO).map(Errno).find(is_named);
    errno.map(Effect::Fail).ok_or_else(|| CallFaultError::Effect(text.into()))
}

impl fmt::Display for CallFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_the_end_of_a_path() {
        let matches = |pattern: &str| {
            let rule: CallFault = format!("mkdir,rmdir:{pattern}=EIO").parse().unwrap();
            assert!(!rule.matches("write", b"cluster/c/node/n12"));
            rule.matches("rmdir", b"cluster/c/node/n12")
        };
        for pattern in
            ["*", "n12", "node/*", "node/n*2/", "*/n??", "/cluster/*/node/*", "/sys/kernel/config/*/c/*/*1*"]
        {
            assert!(matches(pattern), "{pattern}");
        }
        for pattern in ["n1", "12", "node", "c/*", "n?", "/node/*", "*/cluster/c/node/n12", "n*1"] {
            assert!(!matches(pattern), "{pattern}");
        }
    }

    #[test]
    fn a_postponed_rule_keeps_its_range() {
        for (rule, postponed) in [("", "@3.."), ("@2", "@4"), ("@2..", "@4..")] {
            let rule: CallFault = format!("mkdir:a@b=EIO{rule}").parse().unwrap();
            assert_eq!(rule.postponed(2), format!("mkdir:a@b=EIO{postponed}"));
            assert_eq!(rule.postponed(0), rule.to_string());
        }
    }

    #[test]
    fn kernel_paths_and_multibyte_characters_match() {
        for (pattern, path, is_match) in [
            ("/sys/fs/ocfs2/cluster_stack", "fs/ocfs2/cluster_stack", true),
            ("/sys/o2cb/logmask/*", "fs/o2cb/logmask/TCP", true),
            ("/sys/kernel/debug/o2hb/livenodes", "o2hb/livenodes", true),
            ("n?", "nä", true),
            ("n??", "nä", false),
            ("*??", "€", false),
        ] {
            let rule: CallFault = format!("read:{pattern}=EIO").parse().unwrap();
            assert_eq!(rule.matches("read", path.as_bytes()), is_match, "{pattern}");
        }
    }

    #[test]
    fn effects_and_call_numbers_are_parsed() {
        let second = Wait::For(Duration::from_secs(1));
        for (text, effect, numbers) in [
            ("write:dev=EIO", Effect::Fail(Errno::EIO), 1..=u64::MAX),
            ("store:a=b=enomem@2", Effect::Fail(Errno::ENOMEM), 2..=2),
            ("*:*=delay:1s@1", Effect::Before(second), 1..=1),
            ("unlink:R/*=delay-after:1000ms", Effect::After(second), 1..=u64::MAX),
            ("read:num=hang", Effect::Before(Wait::Hang), 1..=u64::MAX),
            ("symlink:n1=hang-after", Effect::After(Wait::Hang), 1..=u64::MAX),
            ("read:*=EWOULDBLOCK@3..", Effect::Fail(Errno::EAGAIN), 3..=u64::MAX),
            ("read:*=ENOTSUP@1", Effect::Fail(Errno(libc::ENOTSUP)), 1..=1),
        ] {
            let rule: CallFault = text.parse().unwrap();
            assert_eq!((rule.effect, rule.numbers.clone(), rule.to_string()), (effect, numbers, text.into()));
        }
    }

    #[test]
    fn each_mistake_is_named() {
        for (text, error) in [
            ("", CallFaultError::Syntax),
            ("mkdir=EIO", CallFaultError::Syntax),
            ("mkdir:node/*", CallFaultError::Syntax),
            ("open:*=EIO", CallFaultError::Call("open".into())),
            ("mkdir:=EIO", CallFaultError::Path(String::new())),
            ("mkdir:./node=EIO", CallFaultError::Path("./node".into())),
            ("mkdir:*=EWHAT", CallFaultError::Effect("EWHAT".into())),
            ("mkdir:*=delay:5", CallFaultError::Time("5".into())),
            ("mkdir:*=EIO@1..2", CallFaultError::Number("1..2".into())),
            ("read:/sys/module/x=EIO", CallFaultError::Path("/sys/module/x".into())),
            ("write:num=EAGAIN@1", CallFaultError::WriteWithEagain),
            ("read,store:*=ewouldblock", CallFaultError::WriteWithEagain),
            ("*:*=EAGAIN", CallFaultError::WriteWithEagain),
            ("mkdir:*=EIO@0", CallFaultError::Number("0".into())),
            (&format!("mkdir:{}=EIO", "x".repeat(2000)), CallFaultError::TooLong),
        ] {
            assert_eq!(text.parse::<CallFault>(), Err(error), "{text}");
        }
    }
}
