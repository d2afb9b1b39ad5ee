//! The query parameters that say where in which backup the rows of a request come from.

use crate::doors::http::problem::Problem;
use gramme_core::Incarnation;
use gramme_node::saved::RowId;
use std::collections::BTreeMap;

pub(super) const PARAMETERS: [&str; 3] = ["backup", "rows", "strict"];

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Origin {
    /// One for each row of the request, or none at all.
    ids: Vec<RowId>,
    /// The buckets that were strict, each with its Raft group if the backup names that.
    pub(super) strict: BTreeMap<String, Option<Incarnation>>,
}

impl Origin {
    /// Parses the parameters of a request that has `row_count` rows.
    pub(super) fn parse(query: &[(String, Vec<u8>)], row_count: usize) -> Result<Origin, Problem> {
        let value = |wanted| {
            query.iter().find(|(name, _)| name == wanted).map(|(_, value)| String::from_utf8_lossy(value))
        };
        let (backup, rows, strict) = match PARAMETERS.map(value) {
            [None, None, None] => return Ok(Origin::default()),
            [Some(backup), Some(rows), strict] => (backup, rows, strict.unwrap_or_default()),
            _ => return Err(Problem::bad_request("backup and rows belong together, and strict needs both")),
        };
        let backup =
            parse_id(&backup).ok_or_else(|| Problem::bad_request("backup must be 16 hexadecimal digits"))?;
        let numbers = parse_numbers(&rows, row_count).ok_or_else(|| {
            Problem::bad_request(format!(
                "rows must number the {row_count} rows of the body from 1 on, in ascending ranges such as 1-20,35-35"
            ))
        })?;
        let strict =
            strict.split(',').filter(|entry| !entry.is_empty()).map(parse_bucket).collect::<Option<_>>();
        Ok(Origin {
            ids: numbers.into_iter().map(|number| RowId { backup, number }).collect(),
            strict: strict.ok_or_else(|| {
                Problem::bad_request(
                    "strict must list buckets as NAME or NAME:GROUP, with 16 hexadecimal digits",
                )
            })?,
        })
    }

    pub(super) fn id_of(&self, position: usize) -> Option<RowId> {
        self.ids.get(position).copied()
    }
}

fn parse_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16)
}

fn parse_numbers(text: &str, count: usize) -> Option<Vec<u64>> {
    let mut numbers: Vec<u64> = Vec::with_capacity(count);
    for range in text.split(',') {
        let (first, last) = range.split_once('-')?;
        let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
        let is_valid = numbers.last().copied().unwrap_or(0) < first && first <= last && last <= NUMBER_MAX;
        if !is_valid || last - first >= (count - numbers.len()) as u64 {
            return None;
        }
        numbers.extend(first..=last);
    }
    (numbers.len() == count).then_some(numbers)
}

fn parse_bucket(entry: &str) -> Option<(String, Option<Incarnation>)> {
    Some(match entry.split_once(':') {
        Some((name, group)) => (name.to_owned(), Some(Incarnation(parse_id(group)?))),
        None => (entry.to_owned(), None),
    })
}

/// A row's number becomes that of a dot, and the highest of those mark closed incarnations.
const NUMBER_MAX: u64 = 1 << 48;

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Option<Origin> {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.into())).collect();
        Origin::parse(&query, 3).ok()
    }

    #[test]
    fn every_row_gets_a_number_of_its_own() {
        let ids = [4, 5, 9].map(|number| RowId { backup: 10, number }).into();
        let strict = [("a".to_owned(), None), ("b".to_owned(), Some(Incarnation(1)))].into();
        let origin = parse("backup=000000000000000a&rows=4-5,9-9&strict=a,b:0000000000000001");
        assert_eq!(origin, Some(Origin { ids, strict }));
        assert_eq!(parse(""), Some(Origin::default()));
        for rows in ["", "1-2", "1-4", "0-2", "1-2,2-2", "3-1", "1-99999999999", "1-3&strict=a:1"] {
            assert_eq!(parse(&format!("backup=000000000000000a&rows={rows}")), None, "{rows}");
        }
        assert_eq!([parse("rows=1-3"), parse("strict=a"), parse("backup=a&rows=1-3")], [None, None, None]);
    }
}
