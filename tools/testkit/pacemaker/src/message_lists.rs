//! Formats lists for messages.

pub(crate) const MAX_LISTED: usize = 3;

/// Joins items as in `a, b and c`.
pub fn join_with_and(items: impl IntoIterator<Item = impl Into<String>>) -> String {
    join_with(items, " and ")
}

/// Joins items with commas, but puts `conjunction` before the last one.
pub(crate) fn join_with(items: impl IntoIterator<Item = impl Into<String>>, conjunction: &str) -> String {
    let items: Vec<String> = items.into_iter().map(Into::into).collect();
    match &items[..] {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] => format!("{}{conjunction}{last}", first.join(", ")),
    }
}

/// Like [`join_with_and`], but shortens a long list to `a, b and 5 others`.
pub(crate) fn abbreviate(mut items: Vec<String>) -> String {
    if items.len() > MAX_LISTED {
        let more = items.len() - MAX_LISTED + 1;
        items.truncate(MAX_LISTED - 1);
        items.push(format!("{more} others"));
    }
    join_with_and(items)
}
