//! Redis's glob patterns: `*`, `?`, `[a-c]`, `[^ab]`, and `\` to escape a byte.

use gramme_core::limits::PATTERN_BYTES_MAX;
use gramme_wire::resp::Reply;

/// A compiled pattern, which can match many keys without being parsed again.
pub struct Pattern {
    elements: Vec<Element>,
    /// The minimum length of a matching text.
    bytes_min: usize,
}

/// A part of a pattern, which matches one byte or, for a star, any number.
enum Element {
    Star,
    Any,
    Literal(u8),
    Set(Box<Set>),
}

/// A set of bytes, one bit for each.
#[derive(Default)]
struct Set([u64; 4]);

impl Set {
    fn add(&mut self, byte: u8) {
        self.0[usize::from(byte) / 64] |= 1 << (byte % 64);
    }

    fn has(&self, byte: u8) -> bool {
        self.0[usize::from(byte) / 64] >> (byte % 64) & 1 == 1
    }
}

impl Pattern {
    /// Parses a client's pattern. Refuses one that is longer than any key could need.
    pub fn parse(pattern: &[u8]) -> Result<Pattern, Reply> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(Reply::Unsupported(format!(
                "the pattern has {} bytes: at most {PATTERN_BYTES_MAX} are allowed",
                pattern.len()
            )));
        }
        Ok(Pattern::compile(pattern))
    }

    fn compile(mut rest: &[u8]) -> Pattern {
        let mut elements = Vec::new();
        while let Some((element, after)) = next(rest) {
            // Several stars in a row mean the same as one.
            if !matches!((&element, elements.last()), (Element::Star, Some(Element::Star))) {
                elements.push(element);
            }
            rest = after;
        }
        let bytes_min = elements.iter().filter(|element| !matches!(element, Element::Star)).count();
        Pattern { elements, bytes_min }
    }

    /// Returns whether a short text, such as a key, matches. The time can be quadratic in its length.
    pub fn matches(&self, text: &[u8]) -> bool {
        let mut steps = usize::MAX;
        self.matches_within(text, &mut steps) == Some(true)
    }

    /// Returns whether a text matches, decrementing `steps`. Returns `None` if they run out.
    pub fn matches_within(&self, mut text: &[u8], steps: &mut usize) -> Option<bool> {
        if text.len() < self.bytes_min {
            return Some(false);
        }
        let mut pattern = &self.elements[..];
        let mut retry: Option<(&[Element], &[u8])> = None;
        loop {
            *steps = steps.checked_sub(1)?;
            match (pattern, text) {
                ([Element::Star], _) | ([], []) => return Some(true),
                ([Element::Star, rest @ ..], _) => {
                    retry = Some((rest, text));
                    pattern = rest;
                    continue;
                }
                ([first, rest @ ..], [byte, left @ ..]) if first.matches(*byte) => {
                    (pattern, text) = (rest, left);
                    continue;
                }
                _ => {}
            }
            // If the rest does not match, the last star consumes one more byte.
            let Some((rest, [_, left @ ..])) = retry else { return Some(false) };
            retry = Some((rest, left));
            (pattern, text) = (rest, left);
        }
    }
}

impl Element {
    fn matches(&self, byte: u8) -> bool {
        match self {
            Element::Star | Element::Any => true,
            Element::Literal(literal) => *literal == byte,
            Element::Set(set) => set.has(byte),
        }
    }
}

/// Returns the first element of a pattern and the remainder, or `None` at the end.
fn next(pattern: &[u8]) -> Option<(Element, &[u8])> {
    Some(match pattern {
        [] => return None,
        [b'*', rest @ ..] => (Element::Star, rest),
        [b'?', rest @ ..] => (Element::Any, rest),
        [b'\\', literal, rest @ ..] => (Element::Literal(*literal), rest),
        [b'[', b'^', members @ ..] => {
            let (Set(bits), rest) = set(members);
            (Element::Set(Box::new(Set(bits.map(|word| !word)))), rest)
        }
        [b'[', members @ ..] => {
            let (set, rest) = set(members);
            (Element::Set(Box::new(set)), rest)
        }
        [literal, rest @ ..] => (Element::Literal(*literal), rest),
    })
}

/// Parses a set after its opening bracket, and returns it with the rest of the pattern. An unclosed set extends to the pattern's end.
fn set(mut members: &[u8]) -> (Set, &[u8]) {
    let mut set = Set::default();
    loop {
        members = match members {
            [] => return (set, members),
            [b'\\', literal, rest @ ..] => {
                set.add(*literal);
                rest
            }
            [b']', rest @ ..] => return (set, rest),
            [from, b'-', to, rest @ ..] => {
                (*from.min(to)..=*from.max(to)).for_each(|byte| set.add(byte));
                rest
            }
            [literal, rest @ ..] => {
                set.add(*literal);
                rest
            }
        };
    }
}

/// Returns the part of a pattern before its first special character. All texts that match the pattern begin with it.
pub fn prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| matches!(byte, b'*' | b'?' | b'[' | b'\\'));
    &pattern[..end.unwrap_or(pattern.len())]
}

/// Escapes a pattern in which only `*` and `?` are special, for use with [`Pattern`].
pub fn escape_simple(pattern: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(pattern.len());
    for &byte in pattern {
        if matches!(byte, b'[' | b'\\') {
            escaped.push(b'\\');
        }
        escaped.push(byte);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::{PATTERN_BYTES_MAX, Pattern, escape_simple, prefix};

    fn matches(pattern: &[u8], text: &[u8]) -> bool {
        Pattern::compile(pattern).matches(text)
    }

    #[test]
    fn a_set_is_read_once_however_often_the_pattern_is_tried() {
        // Parsing the set for each byte tried would cost 65,000 steps, 256,000 times.
        let pattern = [b"*[", &[b'a'; PATTERN_BYTES_MAX - 4][..], b"]b"].concat();
        let Ok(pattern) = Pattern::parse(&pattern) else { panic!("it is not too long") };
        assert_eq!(pattern.elements.len(), 3);
        for _ in 0..256 {
            assert!(!pattern.matches(&[b'a'; 1000]));
        }
        assert!(pattern.matches(b"xxab") && !pattern.matches(b"b"));
        let longer = Pattern::parse(&[b'a'; PATTERN_BYTES_MAX + 1]).err().expect("it is too long");
        assert!(
            matches!(longer, super::Reply::Unsupported(text) if text.contains("has 65537 bytes: at most 65536"))
        );
    }

    #[test]
    fn matching_stops_when_its_steps_run_out() {
        let pattern = Pattern::compile(&[b"*", &[b'a'; 100][..], b"b"].concat());
        assert_eq!(pattern.matches_within(&[b'a'; 1000], &mut 10_000), None);
        assert_eq!(pattern.matches_within(&[b'a'; 1000], &mut 100_000), Some(false));
    }

    #[test]
    fn patterns_match_as_globs() {
        for (pattern, text, expected) in [
            ("save", "save", true),
            ("save", "saved", false),
            ("*", "maxmemory", true),
            ("max*", "maxmemory-policy", true),
            ("max*y", "maxmemory-policy", true),
            ("max*x", "maxmemory-policy", false),
            ("*-*-*", "replica-read-only", true),
            ("?ave", "save", true),
            ("", "save", false),
            ("", "", true),
            ("**", "", true),
            ("a[b-d]e", "ace", true),
            ("a[d-b]e", "ace", true),
            ("a[^b-d]e", "ace", false),
            ("a[^b-d]e", "axe", true),
            ("a[b", "ab", true),
            ("a[^", "ab", true),
            ("a[", "ab", false),
            ("a[]b", "ab", false),
            ("a[\\]]c", "a]c", true),
            ("a\\*", "a*", true),
            ("a\\*", "ab", false),
            ("a\\", "a\\", true),
            ("*[ab]", "xxb", true),
        ] {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
        for (pattern, expected) in
            [("cart:*", "cart:"), ("a?c*", "a"), ("plain", "plain"), ("*", ""), ("a[b]", "a"), ("a\\*", "a")]
        {
            assert_eq!(prefix(pattern.as_bytes()), expected.as_bytes(), "{pattern}");
        }
        assert!(matches(&escape_simple(b"a[b\\*"), b"a[b\\c") && !matches(&escape_simple(b"a[b]"), b"ab"));
    }
}
