//! Translates `rust-api.txt` into code that compiles only while the library has the listed API. The header of
//! that file describes its format. `tests/build.rs` runs the translation.
//!
//! Each line of the listing becomes one line of code, so a compile error has the line number of its entry.

/// The traits that an `impl` line may name, by their paths in `std`.
const TRAITS: [&str; 16] = [
    "clone::Clone",
    "cmp::Eq",
    "cmp::Ord",
    "cmp::PartialEq",
    "cmp::PartialOrd",
    "default::Default",
    "error::Error",
    "fmt::Debug",
    "fmt::Display",
    "hash::Hash",
    "marker::Copy",
    "marker::Send",
    "marker::Sync",
    "marker::Unpin",
    "panic::RefUnwindSafe",
    "panic::UnwindSafe",
];

const INDENT: &str = "    ";

/// An unindented line of the listing, and the indented lines below it.
struct Item<'a> {
    /// `struct`, `enum` or `mod`.
    kind: &'a str,
    /// The path with its generic arguments, for use as a type.
    ty: &'a str,
    /// The path without generic arguments, for use in patterns and calls.
    path: &'a str,
    members: Vec<&'a str>,
}

/// Returns the code for a listing. The error for a malformed line starts with its line number.
pub(crate) fn generate(listing: &str) -> Result<String, String> {
    let lines: Vec<_> = listing.trim_start_matches('\u{feff}').lines().map(str::trim_end).collect();
    let mut code = String::new();
    let mut item = None;

    for (index, line) in lines.iter().enumerate() {
        let number = index + 1;
        if !is_comment(line) {
            let check = if let Some(member) = line.strip_prefix(INDENT) {
                item.as_ref().and_then(|item: &Item| item.check_member(member))
            } else {
                item = Item::parse(line, &lines[number..]);
                item.as_ref().map(|item| format!("() {{ use {} as _; }}", item.path))
            };
            let check = check.ok_or_else(|| {
                format!("{number}: malformed line `{}`; see the format at the top of the file", line.trim())
            })?;
            code += &format!("fn line_{number}{check} // tests/compat/rust-api.txt:{number}");
        }
        code.push('\n');
    }

    if item.is_none() {
        return Err("1: the listing has no items".into());
    }
    Ok(code)
}

fn is_comment(line: &str) -> bool {
    line.is_empty() || line.trim_start().starts_with('#')
}

impl<'a> Item<'a> {
    fn parse(line: &'a str, following: &[&'a str]) -> Option<Self> {
        let (kind, ty) = line.split_once(' ')?;
        let path = ty.strip_suffix("<'_>").unwrap_or(ty);
        if !["struct", "enum", "mod"].contains(&kind) || !path.split("::").all(is_identifier) {
            return None;
        }

        let entries = following.iter().filter(|line| !is_comment(line));
        let members = entries.map_while(|line| line.strip_prefix(INDENT)).collect();
        Some(Self { kind, ty, path, members })
    }

    /// Returns the parameters and the body of the function that checks an indented line.
    fn check_member(&self, line: &str) -> Option<String> {
        let Self { ty, path, .. } = self;
        let line = self.replace_self(line);
        let (keyword, rest) = line.split_once(' ').unwrap_or((&line, ""));

        let body = match (self.kind, keyword) {
            (_, "fn") => return self.check_function(rest),
            (_, "const") => {
                let (name, constant_type) = parse_field(rest)?;
                // The angle brackets select the default arguments of a generic type.
                let parent = if self.kind == "mod" { path.to_string() } else { format!("<{ty}>") };
                return Some(format!("() {{ let _: {constant_type} = {parent}::{name}; }}"));
            }
            ("mod", "use") if is_identifier(rest) => {
                return Some(format!("() {{ use {path}::{rest} as _; }}"));
            }
            ("struct" | "enum", "impl") => {
                let bounds = rest.split(" + ").map(trait_path).collect::<Option<Vec<_>>>()?.join(" + ");
                format!("fn implements(_: impl {bounds}) {{}} implements(value);")
            }
            ("struct", "field") => {
                let (name, field_type) = parse_field(rest)?;
                format!("let {path} {{ {name}: field, .. }} = value; let _: {field_type} = field;")
            }
            ("struct", "tuple") if rest.starts_with('(') => {
                let (pattern, checks) = destructure(rest)?;
                format!("let {path}{pattern} = value; {checks}")
            }
            ("struct", "exhaustive") if rest.is_empty() => {
                let fields = self.member_names("field ").join(", ");
                format!("let {path} {{ {fields} }} = value; let _ = {path} {{ {fields} }};")
            }
            ("enum", "variant") => {
                let (name, fields) = split_name(rest)?;
                let (pattern, checks) = destructure(fields)?;
                format!("if let {path}::{name}{pattern} = value {{ {checks} }}")
            }
            ("enum", "exhaustive") if rest.is_empty() => {
                let names = self.member_names("variant ");
                let arms: Vec<_> =
                    names.iter().map(|name| format!("{path}::{name} {{ .. }} => {{}}")).collect();
                format!("match value {{ {} }}", arms.join(" "))
            }
            _ => return None,
        };
        Some(format!("(value: {ty}) {{ {body} }}"))
    }

    /// Calls the function, instead of taking its address, so that a parameter may become generic.
    fn check_function(&self, signature: &str) -> Option<String> {
        let (name, rest) = split_name(signature)?;
        let rest = rest.strip_prefix('(')?;
        // The parameters end at the first parenthesis that leaves them balanced.
        let (inputs, rest) = rest
            .match_indices(')')
            .find_map(|(end, _)| Some((split_list(&rest[..end])?, &rest[end + 1..])))?;
        let output =
            if rest.is_empty() { "()" } else { rest.strip_prefix(" -> ").filter(|ty| is_type(ty))? };

        let (mut parameters, mut arguments) = (Vec::new(), Vec::new());
        for (name, ty) in numbered_names(inputs.len()).into_iter().zip(inputs) {
            // A signature cannot contain the type `_`.
            if ty.replace("'_", "").split(|c| !is_identifier_char(c)).any(|token| token == "_") {
                arguments.push("unreachable!()".to_owned());
            } else {
                parameters.push(format!("{name}: {ty}"));
                arguments.push(name);
            }
        }

        // Binding the result to a variable, instead of returning it, avoids lifetime annotations.
        let call = format!("let _: {output} = {}::{name}({});", self.path, arguments.join(", "));
        Some(format!("({}) {{ {call} }}", parameters.join(", ")))
    }

    /// The names of the fields or variants. A name is listed twice if its type has been renamed.
    fn member_names(&self, keyword: &str) -> Vec<&str> {
        let members = self.members.iter().filter_map(|line| split_name(line.strip_prefix(keyword)?));
        let mut names: Vec<_> = members.map(|(name, _)| name).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    fn replace_self(&self, line: &str) -> String {
        let mut replaced = String::new();
        for token in line.split_inclusive(|c| !is_identifier_char(c)) {
            match split_name(token) {
                Some(("Self", rest)) => replaced.extend([self.ty, rest]),
                _ => replaced.push_str(token),
            }
        }
        replaced
    }
}

/// Takes `(A, B)`, `{ a: A, b: B }` or nothing. Returns a pattern for exactly these fields, and statements that
/// check their types.
fn destructure(fields: &str) -> Option<(String, String)> {
    let (pattern, names, types);
    if fields.is_empty() {
        return Some(Default::default());
    } else if let Some(list) = fields.strip_prefix('(') {
        types = split_list(list.strip_suffix(')')?)?;
        names = numbered_names(types.len());
        pattern = format!("({})", names.join(", "));
    } else {
        let list = split_list(fields.strip_prefix(" { ")?.strip_suffix(" }")?)?;
        let named = list.into_iter().map(parse_field).collect::<Option<Vec<_>>>()?;
        types = named.iter().map(|(_, ty)| *ty).collect();
        names = named.iter().map(|(name, _)| name.to_string()).collect();
        pattern = format!(" {{ {} }}", names.join(", "));
    }

    let checks: Vec<_> = names.iter().zip(types).map(|(name, ty)| format!("let _: {ty} = {name};")).collect();
    Some((pattern, checks.join(" ")))
}

fn numbered_names(count: usize) -> Vec<String> {
    (0..count).map(|index| format!("a{index}")).collect()
}

fn trait_path(name: &str) -> Option<String> {
    let path = TRAITS.iter().find(|path| path.ends_with(&format!("::{name}")))?;
    Some(format!("std::{path}"))
}

/// Parses `name: Type`.
fn parse_field(text: &str) -> Option<(&str, &str)> {
    text.split_once(": ").filter(|(name, ty)| is_identifier(name) && is_type(ty))
}

/// Splits off the leading identifier.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|c| !is_identifier_char(c)).unwrap_or(text.len());
    (end > 0).then(|| text.split_at(end))
}

/// Splits at the commas outside of brackets. Fails for unbalanced brackets, and for characters that could
/// comment out the rest of the generated line or end its function.
fn split_list(list: &str) -> Option<Vec<&str>> {
    let mut parts = Vec::new();
    let (mut depth, mut start) = (0_usize, 0);
    for (index, c) in list.char_indices() {
        match c {
            '>' if list[..index].ends_with('-') => {}
            '(' | '[' | '<' => depth += 1,
            ')' | ']' | '>' => depth = depth.checked_sub(1)?,
            ',' if depth == 0 => {
                parts.push(list[start..index].trim());
                start = index + 1;
            }
            ';' if depth > 0 => {}
            _ if is_identifier_char(c) || " ,:&'!-".contains(c) => {}
            _ => return None,
        }
    }

    if !list.is_empty() {
        parts.push(list[start..].trim());
    }
    (depth == 0 && !parts.contains(&"")).then_some(parts)
}

/// A rough check. The compiler rejects the remaining mistakes.
fn is_type(text: &str) -> bool {
    split_list(text).is_some_and(|parts| parts.len() == 1)
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty() && text.chars().all(is_identifier_char)
}

fn is_identifier_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests {
    use super::generate;

    #[test]
    fn code_has_the_line_numbers_of_the_listing() {
        let listing = "# comment\n\nenum a::E\n    exhaustive\n    variant A\n\n    variant SelfFence(Box<Self>)\n\
                       enum a::F\n    variant C\n";
        let code = generate(listing).unwrap();
        let lines: Vec<_> = code.lines().collect();
        assert_eq!(lines.len(), listing.lines().count());
        assert_eq!(
            lines[3],
            "fn line_4(value: a::E) { match value { a::E::A { .. } => {} a::E::SelfFence { .. } => {} } } \
             // tests/compat/rust-api.txt:4"
        );
        assert!(lines[6].contains("a::E::SelfFence(a0) = value { let _: Box<a::E> = a0; }"), "{code}");

        let saved_on_windows = format!("\u{feff}{}", listing.trim_end().replace('\n', "\r\n"));
        assert_eq!(generate(&saved_on_windows).unwrap(), code);
    }

    #[test]
    fn malformed_lines_are_errors() {
        for line in [
            "union a::U",
            "struct a::S extra",
            "field a: u8",
            "  field a: u8",
            "     field a: u8",
            "    feild a: u8",
            "    field a",
            "    field a: u8, b: u8",
            "    field a: u8; } // ",
            "    variant A",
            "    exhaustive now",
            "    impl",
            "    impl Clone + Frob",
            "    fn f",
            "    fn f(Vec<u8)",
            "    fn f(u8,, u8)",
            "    fn f() ->",
            "    tuple",
        ] {
            let error = generate(&format!("struct a::S\n{line}\n")).expect_err(line);
            assert!(error.starts_with("2: malformed line"), "{error}");
        }
        assert!(generate("    fn f()\n").unwrap_err().starts_with("1: malformed line"));
        assert!(generate("# comment\n").is_err());
    }
}
