//! Parses and evaluates `If-Match` and `If-None-Match` (RFC 9110, section 13), including lists, `*`, weak tags, and the order in which the
//! two headers are checked.
//!
//! Gramme sends only strong tags. A proxy that compresses a response makes the tag weak or appends the content coding, and the client sends
//! the altered tag back. It is treated as the original, because otherwise conditional writes could never succeed through such a proxy.

use crate::doors::http::problem::Problem;
use axum::http::{HeaderMap, HeaderName, header};
use gramme_node::request::Got;
use gramme_wire::Expect;

/// The conditions that a request sets for its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    matches: Option<Tags>,
    none_match: Option<Tags>,
}

/// The value of `If-Match` or `If-None-Match`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Tags {
    /// `*`: the key has any value.
    Any,
    /// The key has one of these tags. Tags that Gramme did not generate are omitted, since no key can have them.
    OneOf(Vec<u64>),
}

/// The properties of a record that conditions check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyState {
    has_value: bool,
    /// The tag of the record; `None` if the key was never written.
    tag: Option<u64>,
}

impl KeyState {
    pub(crate) fn from_read(got: &Got) -> KeyState {
        let tag = (!got.record.siblings().is_empty()).then(|| got.etag());
        KeyState { has_value: got.record.values(got.now_ms).next().is_some(), tag }
    }

    /// Returns the state of a resource other than a key, such as the ring, given its tag.
    pub(crate) fn tagged(tag: u64) -> KeyState {
        KeyState { has_value: true, tag: Some(tag) }
    }

    /// Returns a condition that holds only while the key is in this state.
    pub(super) fn exactly(self) -> Expect {
        self.tag.map_or(Expect::Absent, Expect::Tag)
    }
}

impl Conditions {
    /// Parses the conditions of a write. `If-Unmodified-Since` is ignored alongside `If-Match`, and rejected without it.
    pub(crate) fn for_write(headers: &HeaderMap) -> Result<Conditions, Problem> {
        let conditions = Conditions {
            matches: tags(headers, &header::IF_MATCH)?,
            none_match: tags(headers, &header::IF_NONE_MATCH)?,
        };
        if conditions.matches.is_none() && headers.contains_key(header::IF_UNMODIFIED_SINCE) {
            return Err(Problem::bad_request(
                "if-unmodified-since is not supported on writes: writes are not ordered by clock time, so use If-Match with an ETag",
            ));
        }
        Ok(conditions)
    }

    /// Parses the conditions of a read. Invalid headers are ignored.
    pub(crate) fn for_read(headers: &HeaderMap) -> Conditions {
        Conditions {
            matches: tags(headers, &header::IF_MATCH).unwrap_or_default(),
            none_match: tags(headers, &header::IF_NONE_MATCH).unwrap_or_default(),
        }
    }

    /// Parses the conditions for a response with siblings. Only explicit tags in `If-None-Match` count: with `*`, the client would never
    /// learn that there are siblings.
    pub(super) fn for_conflict(headers: &HeaderMap) -> Conditions {
        let tags = Conditions::for_read(headers).none_match;
        Conditions { matches: None, none_match: tags.filter(|tags| *tags != Tags::Any) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Conditions::default()
    }

    /// Returns the conditions as a single `Expect`, which the coordinator can check by itself. Returns `None` if there are several tags or
    /// both headers.
    pub(crate) fn single(&self) -> Option<Expect> {
        match (&self.matches, &self.none_match) {
            (Some(Tags::Any), None) => Some(Expect::Present),
            (None, Some(Tags::Any)) => Some(Expect::Absent),
            (Some(Tags::OneOf(tags)), None) if tags.len() == 1 => Some(Expect::Tag(tags[0])),
            (None, Some(Tags::OneOf(tags))) if tags.len() == 1 => Some(Expect::NotTag(tags[0])),
            _ => None,
        }
    }

    /// Returns whether both headers hold.
    pub(super) fn hold(&self, state: KeyState) -> bool {
        self.matches(state) && self.none_matches(state)
    }

    /// Returns whether `If-Match` holds. This header is checked first.
    pub(crate) fn matches(&self, state: KeyState) -> bool {
        self.matches.as_ref().is_none_or(|tags| tags.has(state))
    }

    /// Returns whether `If-None-Match` holds.
    pub(crate) fn none_matches(&self, state: KeyState) -> bool {
        !self.none_match.as_ref().is_some_and(|tags| tags.has(state))
    }
}

impl Tags {
    fn has(&self, state: KeyState) -> bool {
        match self {
            Tags::Any => state.has_value,
            Tags::OneOf(tags) => state.tag.is_some_and(|tag| tags.contains(&tag)),
        }
    }
}

/// Returns the tags of a header. If the header has several lines, they form one list.
fn tags(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tags>, Problem> {
    if !headers.contains_key(name) {
        return Ok(None);
    }
    let lines: Vec<_> =
        headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes())).collect();
    let text = lines.join(", ");
    list(text.trim()).map(Some).ok_or_else(|| {
        Problem::bad_request(format!(
            "{name} is {text}: use * or ETags returned by reads, such as \"00c0ffee00c0ffee\""
        ))
    })
}

fn list(text: &str) -> Option<Tags> {
    if text == "*" {
        return Some(Tags::Any);
    }
    let mut tags = Vec::new();
    let mut count = 0;
    let mut rest = text;
    while !rest.is_empty() {
        let strong = rest.strip_prefix("W/").unwrap_or(rest);
        let (opaque, after) = strong.strip_prefix('"')?.split_once('"')?;
        tags.extend(parse_tag(opaque));
        count += 1;
        let after = after.trim_start();
        if !after.is_empty() && !after.starts_with(',') {
            return None;
        }
        rest = after.trim_start_matches([',', ' ', '\t']);
    }
    (count > 0).then_some(Tags::OneOf(tags))
}

/// Returns the record's tag in an ETag, without the coding that a proxy may have appended.
fn parse_tag(opaque: &str) -> Option<u64> {
    let coded = CODINGS.iter().find_map(|coding| opaque.strip_suffix(coding)?.strip_suffix('-'));
    let digits = coded.unwrap_or(opaque);
    let is_tag = digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    u64::from_str_radix(digits, 16).ok().filter(|_| is_tag)
}

/// The content codings that Apache and Caddy append to the tag of a compressed response.
const CODINGS: [&str; 4] = ["gzip", "br", "zstd", "deflate"];

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    fn parse(lines: &[(HeaderName, &'static str)]) -> Result<Conditions, Problem> {
        let headers =
            lines.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect();
        Conditions::for_write(&headers)
    }

    #[test]
    fn tags_are_known_again_whatever_a_proxy_made_of_them() {
        for (text, tags) in [
            ("\"00c0ffee00c0ffee\"", &[0x00c0_ffee_00c0_ffee][..]),
            ("W/\"00c0ffee00c0ffee\"", &[0x00c0_ffee_00c0_ffee]),
            ("\"00c0ffee00c0ffee-gzip\"", &[0x00c0_ffee_00c0_ffee]),
            ("\"0000000000000001\",W/\"0000000000000002-br\" , \"a,b\"", &[1, 2]),
            ("\"another server's\"", &[]),
            ("\"+000000000000001\"", &[]),
        ] {
            assert_eq!(list(text), Some(Tags::OneOf(tags.to_vec())), "{text}");
        }
        assert_eq!(list("*"), Some(Tags::Any));
        for wrong in ["", "00c0ffee00c0ffee", "\"open", "\"a\" \"b\"", "*, \"a\"", "w/\"a\""] {
            assert_eq!(list(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn what_is_simple_is_left_to_the_coordinator() {
        let (matching, none) = (header::IF_MATCH, header::IF_NONE_MATCH);
        let one = "\"0000000000000001\"";
        for (lines, single) in [
            (vec![(matching.clone(), "*")], Some(Expect::Present)),
            (vec![(none.clone(), "*")], Some(Expect::Absent)),
            (vec![(matching.clone(), one)], Some(Expect::Tag(1))),
            (vec![(none.clone(), one)], Some(Expect::NotTag(1))),
            (vec![(matching.clone(), one), (matching.clone(), "\"0000000000000002\"")], None),
            (vec![(matching.clone(), one), (none.clone(), "*")], None),
            (vec![(matching.clone(), "\"no tag of ours\"")], None),
        ] {
            assert_eq!(parse(&lines).unwrap().single(), single, "{lines:?}");
        }
        let date = (header::IF_UNMODIFIED_SINCE, "Sat, 21 Nov 2026 08:00:00 GMT");
        assert!(parse(std::slice::from_ref(&date)).is_err());
        assert_eq!(parse(&[date, (matching, one)]).unwrap().single(), Some(Expect::Tag(1)));
    }

    #[test]
    fn both_conditions_are_asked_of_what_is_there() {
        let never = KeyState { has_value: false, tag: None };
        let deleted = KeyState { has_value: false, tag: Some(1) };
        let value = KeyState { has_value: true, tag: Some(1) };
        let list = "\"0000000000000001\", \"0000000000000002\"";
        let some = parse(&[(header::IF_MATCH, list)]).unwrap();
        assert_eq!([never, deleted, value].map(|state| some.matches(state)), [false, true, true]);
        let none = parse(&[(header::IF_NONE_MATCH, list)]).unwrap();
        assert_eq!([never, deleted, value].map(|state| none.none_matches(state)), [true, false, false]);
        assert_eq!([never, deleted].map(KeyState::exactly), [Expect::Absent, Expect::Tag(1)]);
    }
}
