//! Compares the output that a page shows with the output of its commands.

/// On the page, the line `...` stands for any number of lines.
pub(super) fn output_matches(shown: &[&str], printed: &[&str]) -> bool {
    let Some((line, rest)) = shown.split_first() else { return printed.is_empty() };
    if line.trim() == "..." {
        return (0..=printed.len()).any(|skipped| output_matches(rest, &printed[skipped..]));
    }

    !printed.is_empty() && line_matches(line, printed[0]) && output_matches(rest, &printed[1..])
}

/// Whether `word` is a measured time, such as `1.5` or `0.31s`.
fn is_duration(word: &str) -> bool {
    let number = word.trim_matches(['(', ')', ',', 's']);
    number.contains('.') && number.parse::<f64>().is_ok()
}

/// Compares two lines word by word. On the page, a timestamp stands for any timestamp, a duration for any duration, a
/// number above 999 for any process ID, a nonzero generation or a lab's loopback address for any other, /tmp for any
/// directory, and `...` for the rest of the line.
fn line_matches(shown: &str, printed: &str) -> bool {
    let is_timestamp = |word: &str| word.starts_with("20") && word.trim_end_matches(',').ends_with('Z');
    let is_generation = |word: &str| word.strip_prefix("0x").is_some_and(|digits| digits != "0".repeat(16));
    let is_lab_address =
        |word: &str| word.starts_with("127.") && !word.starts_with("127.0.") && word.ends_with(":7777");
    let mut words = printed.split_whitespace();

    for expected in shown.split_whitespace() {
        let Some(word) = words.next() else { return false };
        if expected == "..." {
            return true;
        }

        let matches = if is_timestamp(expected) {
            is_timestamp(word)
        } else if is_generation(expected) {
            is_generation(word)
        } else if is_lab_address(expected) {
            word.starts_with("127.") && word.rsplit('.').next() == expected.rsplit('.').next()
        } else if let Some(path) = expected.strip_prefix("/tmp/") {
            word.ends_with(path)
        } else if is_duration(expected) {
            is_duration(word)
        } else if expected.parse::<u32>().is_ok_and(|number| number > 999) {
            word.parse::<u32>().is_ok()
        } else {
            word == expected
        };
        if !matches {
            return false;
        }
    }
    words.next().is_none()
}

#[test]
fn only_the_variable_parts_may_differ() {
    let shown = ["n1 at 10.9.0.1 after 1.5 s", "...", "PASS ..."];

    for (printed, expected) in [
        ("n1 at 10.9.0.1 after 2.7 s\nPASS in 1 run", true),
        ("n1 at 10.9.0.1 after 1.5 s\nother\nlines\nPASS in 1 run", true),
        ("n2 at 10.9.0.1 after 1.5 s\nPASS in 1 run", false),
        ("n1 at 10.9.0.2 after 1.5 s\nPASS in 1 run", false),
        ("n1 at 10.9.0.1 after 1.5 s", false),
        ("n1 at 10.9.0.1 after 1.5 s\nPASS in 1 run\nmore", false),
    ] {
        let lines: Vec<_> = printed.lines().collect();
        assert_eq!(output_matches(&shown, &lines), expected, "{printed}");
    }
}
