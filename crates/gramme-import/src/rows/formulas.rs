//! Prevents formula injection when a spreadsheet opens TSV or CSV. `export` prefixes a formula with an apostrophe, and `import` removes it.
//! A formula that already starts with apostrophes gets one more, so every text survives a round trip.
//!
//! Programs read these files too, so a field is left alone if it merely starts like a formula: a negative number, a phone number, `@name`,
//! or a sentence after a dash.

use super::fields::Field;

/// Returns the escaped field, or `None` if it needs no escaping.
pub(super) fn escaped(field: &str) -> Option<String> {
    is_formula(field).then(|| format!("'{field}"))
}

/// Undoes the escaping of `export`. Returns whether any field changed.
pub(super) fn unescape(fields: &mut [Field]) -> bool {
    let mut has_changed = false;
    for field in fields.iter_mut().filter(|field| field.text.starts_with(b"'")) {
        if let Some(text) = std::str::from_utf8(&field.text).ok().and_then(unescaped) {
            (field.text, has_changed) = (text.into(), true);
        }
    }
    has_changed
}

fn unescaped(field: &str) -> Option<&str> {
    field.strip_prefix('\'').filter(|rest| is_formula(rest))
}

fn is_formula(field: &str) -> bool {
    // Spreadsheets skip leading whitespace, and strip quotes even in TSV.
    let text =
        field.trim_start_matches(|c: char| c.is_whitespace() || c.is_control() || "'\"\u{feff}".contains(c));
    let mut rest = text.chars();
    match rest.next() {
        // A MIME encoded word such as `=?utf-8?q?` is not a formula.
        Some('=') => !rest.as_str().is_empty() && !rest.as_str().starts_with('?'),
        Some('+' | '-' | '@') => text.parse::<f64>().is_err() && computes(rest.as_str()),
        // East Asian spreadsheets also accept the full-width signs.
        Some('＝' | '＋' | '－' | '＠') => true,
        _ => false,
    }
}

/// Returns whether the text calls a function or a program, does arithmetic, or refers to a cell.
fn computes(text: &str) -> bool {
    let is_cell = |word: &str| {
        let row = word.trim_start_matches(|c: char| c.is_ascii_alphabetic());
        (1..=3).contains(&(word.len() - row.len())) && row.parse::<u32>().is_ok()
    };
    let first_name =
        text.split(|c: char| !c.is_alphanumeric()).find(|word| word.contains(char::is_alphabetic));
    let is_telephone = text.chars().all(|c| c.is_ascii_digit() || " ()-./".contains(c));
    !is_telephone
        && (text.contains(['(', '|', '!', '=', '+', '*', '^', '&', '$', '['])
            || first_name.is_some_and(is_cell))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_get_an_apostrophe_and_lose_it_again() {
        for field in [
            "=1+1",
            "=A1",
            " =1",
            "\t=1",
            "\"=1\"",
            "'=1",
            "+1+1",
            "-2+3",
            "-1-B2",
            "@SUM(A:A)",
            "+x|y!A0",
            "＝1",
        ] {
            assert_eq!(escaped(field).as_deref().and_then(unescaped), Some(field));
        }
    }

    #[test]
    fn what_only_begins_so_stays() {
        for field in [
            "",
            "=",
            "-",
            "-5",
            "-1e+9",
            "+1 (555) 123-4567",
            "@ann",
            "@aws/agent-v5",
            "- milk",
            "=?utf-8?q?a?=",
            "'tis",
            "a=b",
        ] {
            assert_eq!((escaped(field), unescaped(field)), (None, None), "{field}");
        }
    }
}
