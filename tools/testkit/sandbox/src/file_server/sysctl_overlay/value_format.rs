//! Parses a value that is written to a settings file, and formats it as the kernel would.

use fuser::Errno;

/// Returns the contents of a file after `data` is written to it, in the same format as `before`. Returns
/// `None` if `before` has several lines. Such a file, like `uevent`, treats a write as a command and does not
/// change.
pub(super) fn value_after_write(before: &[u8], data: &[u8]) -> Result<Option<Vec<u8>>, Errno> {
    let before = String::from_utf8_lossy(before);
    let data = String::from_utf8_lossy(data);
    let before = before.trim_end_matches(['\n', '\0']);
    let data = data.trim_matches(['\n', '\0', ' ', '\t']);
    if before.contains('\n') {
        return Ok(None);
    }

    let tokens: Vec<_> = before.split_whitespace().collect();
    let is_selected = |word: &&str| word.len() > 2 && word.starts_with('[') && word.ends_with(']');
    let separator = if before.contains('\t') { "\t" } else { " " };
    let text = if tokens.iter().any(is_selected) {
        // The file lists choices, with the selected one in brackets.
        let names: Vec<_> = tokens.iter().map(|word| word.trim_matches(['[', ']'])).collect();
        if !names.contains(&data) {
            return Err(Errno::EINVAL);
        }
        let mark_selected =
            |name: &&str| if *name == data { format!("[{name}]") } else { (*name).to_owned() };
        names.iter().map(mark_selected).collect::<Vec<_>>().join(separator)
    } else if ["Y", "N"].contains(&before) {
        match data {
            "1" | "y" | "Y" | "on" => "Y".into(),
            "0" | "n" | "N" | "off" => "N".into(),
            _ => return Err(Errno::EINVAL),
        }
    } else if !tokens.is_empty() && tokens.iter().all(|word| word.parse::<i128>().is_ok()) {
        // If the file holds several numbers, trailing ones may be omitted and keep their values.
        let new: Option<Vec<_>> = data.split_whitespace().map(parse_number).collect();
        let new = new.filter(|new| (1..=tokens.len()).contains(&new.len())).ok_or(Errno::EINVAL)?;
        let kept = tokens[new.len()..].iter().map(|word| (*word).to_owned());
        new.iter().map(ToString::to_string).chain(kept).collect::<Vec<_>>().join(separator)
    } else {
        data.to_owned()
    };
    Ok(Some((text + "\n").into_bytes()))
}

/// Parses a number as the kernel does. The prefix `0x` means hexadecimal, and a leading 0 means octal.
fn parse_number(token: &str) -> Option<i128> {
    let (sign, digits) = token.strip_prefix('-').map_or((1, token), |digits| (-1, digits));
    let (digits, radix) = match (digits.strip_prefix("0x"), digits.strip_prefix('0')) {
        (Some(digits), _) => (digits, 16),
        (_, Some(digits)) if !digits.is_empty() => (digits, 8),
        _ => (digits, 10),
    };
    if digits.starts_with('+') {
        return None;
    }
    let value = u64::from_str_radix(digits, radix).ok()?;
    Some(sign * i128::from(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_values_keep_the_file_format() {
        for (before, data, after) in [
            ("0\n", "30\n", "30\n"),
            ("0\n", "0x1F", "31\n"),
            ("0\n", "010", "8\n"),
            ("4\t4\t1\t7\n", "7 4\n", "7\t4\t1\t7\n"),
            ("always [madvise] never\n", "never\n", "always madvise [never]\n"),
            ("[none] mq-deadline \n", "mq-deadline", "none [mq-deadline]\n"),
            ("N\n", "1", "Y\n"),
            ("core\n", "|/bin/x %p\n", "|/bin/x %p\n"),
            ("\n", "x\n", "x\n"),
        ] {
            let text = value_after_write(before.as_bytes(), data.as_bytes()).unwrap().unwrap();
            assert_eq!(String::from_utf8(text).unwrap(), after, "{before:?} {data:?}");
        }
        for (before, data) in [("0\n", "x"), ("0\n", ""), ("0\n", "1 2"), ("[a] b\n", "c"), ("Y\n", "2")] {
            assert_eq!(value_after_write(before.as_bytes(), data.as_bytes()), Err(Errno::EINVAL));
        }
        // A file such as `uevent` treats a write as a command, so its contents do not change.
        assert!(value_after_write(b"MAJOR=7\nMINOR=0\n", b"change").unwrap().is_none());
    }
}
