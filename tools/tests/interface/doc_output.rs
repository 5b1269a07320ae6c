//! Compares the output that a page shows with the output of its commands.

/// Compares two lines word by word. On the page, a timestamp stands for any timestamp, a number above 999 for any
/// process ID, and `...` for the rest of the line.
pub(super) fn line_matches(shown: &str, printed: &str) -> bool {
    let is_timestamp = |word: &str| word.starts_with("20") && word.ends_with('Z');
    let mut words = printed.split_whitespace();

    for expected in shown.split_whitespace() {
        let Some(word) = words.next() else { return false };
        if expected == "..." {
            return true;
        }

        let matches = if is_timestamp(expected) {
            is_timestamp(word)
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
