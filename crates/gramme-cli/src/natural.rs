//! Sorts names as people do: `node-2` comes before `node-10`. JSON output keeps the order of the API.

/// Returns the items in the natural order of their names.
pub fn sorted<T>(items: impl IntoIterator<Item = T>, name: impl Fn(&T) -> &str) -> Vec<T> {
    let mut items: Vec<T> = items.into_iter().collect();
    items.sort_by_cached_key(|item| key(name(item)));
    items
}

/// Returns the names in natural order, separated by commas.
pub fn joined<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    sorted(names.into_iter().map(String::as_str), |name| name).join(", ")
}

/// Returns a key to sort a name by: the name with its numbers padded to the same length, and then the name itself to break ties.
pub fn key(name: &str) -> (Vec<u8>, String) {
    let mut padded = Vec::new();
    for run in name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
        if run[0].is_ascii_digit() {
            padded.resize(padded.len() + DIGITS.saturating_sub(run.len()), b'0');
        }
        padded.extend(run);
    }
    (padded, name.to_string())
}

/// Enough for any 64-bit number.
const DIGITS: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_are_compared_by_value() {
        let names =
            ["", "10.0.0.9", "10.0.0.10", "az2-n10", "az10-n1", "node", "node-02", "node-2", "node-10"];
        assert_eq!(sorted(names.into_iter().rev(), |name| name), names);
    }
}
