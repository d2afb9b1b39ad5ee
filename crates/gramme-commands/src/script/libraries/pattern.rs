//! Matches Lua 5.1 patterns by backtracking. That can take exponential time, so the matcher counts its steps.
//!
//! Like Lua, the matcher detects a malformed pattern only when matching reaches the malformed part.

use crate::script::native;
use crate::script::watchdog::{self, Abort, Steps};
use mlua::Lua;
use std::ops::Range;

pub(super) struct Matcher<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    pattern: &'a [u8],
    /// Whether the pattern starts with `^`.
    pub(super) is_anchored: bool,
    state: State,
    /// The backtracking stack.
    choices: Vec<(State, Choice)>,
    /// Only the first `state.captures` entries are valid. Backtracking need not restore the later ones: patterns have no alternation, so
    /// matching will set them again.
    captures: Vec<Capture>,
    steps: Steps<'a>,
}

#[derive(Clone, Copy, Default)]
struct State {
    in_text: usize,
    in_pattern: usize,
    captures: usize,
    /// A bit for each capture that is not closed yet.
    unfinished: u32,
}

#[derive(Clone, Copy)]
enum Choice {
    /// A greedy repetition may shrink, down to this offset in the text.
    Shorter(usize),
    /// A lazy repetition may take another byte. Its class begins at this offset in the pattern.
    Longer(usize),
}

#[derive(Clone)]
pub(super) enum Capture {
    Text(Range<usize>),
    /// `()`, with its offset.
    Position(usize),
}

impl<'a> Matcher<'a> {
    /// Without `may_anchor`, a leading `^` is an ordinary character. A zero byte ends a pattern.
    pub(super) fn new(lua: &'a Lua, text: &'a [u8], pattern: &'a [u8], may_anchor: bool) -> Matcher<'a> {
        let is_anchored = may_anchor && pattern.starts_with(b"^");
        let pattern = &pattern[usize::from(is_anchored)..memchr::memchr(0, pattern).unwrap_or(pattern.len())];
        let (state, choices, captures, steps) = (State::default(), Vec::new(), Vec::new(), Steps::new(lua));
        Matcher { lua, text, pattern, is_anchored, state, choices, captures, steps }
    }

    /// Returns the first match that begins at this offset or later.
    pub(super) fn find(&mut self, from: usize) -> mlua::Result<Option<Range<usize>>> {
        for start in (from..=self.text.len()).take(if self.is_anchored { 1 } else { usize::MAX }) {
            if self.matches_at(start)? {
                return Ok(Some(start..self.state.in_text));
            }
        }
        Ok(None)
    }

    /// Returns how many captures the last match has.
    pub(super) fn capture_count(&self) -> usize {
        self.state.captures
    }

    /// Returns a capture of the last match, counted from 0. If the pattern has none, the first is the whole match.
    pub(super) fn capture(&self, index: usize, matched: &Range<usize>) -> mlua::Result<Capture> {
        match index < self.state.captures {
            true if self.is_unfinished(index) => Err(self.error("unfinished capture")),
            true => Ok(self.captures[index].clone()),
            false if index == 0 => Ok(Capture::Text(matched.clone())),
            false => Err(self.error("invalid capture index")),
        }
    }

    fn matches_at(&mut self, start: usize) -> mlua::Result<bool> {
        self.state = State { in_text: start, ..State::default() };
        self.choices.clear();
        while self.state.in_pattern < self.pattern.len() {
            self.steps.count(2)?;
            if !self.match_item()? && !self.backtrack()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Matches the next item of the pattern, and moves past it.
    fn match_item(&mut self) -> mlua::Result<bool> {
        let at = self.state.in_text;
        let (pattern_bytes, text_bytes) = match self.pattern[self.state.in_pattern..] {
            [b'(', b')', ..] => (2, self.open(Capture::Position(at)).map(|()| Some(0))?),
            [b'(', ..] => (1, self.open(Capture::Text(at..at)).map(|()| Some(0))?),
            [b')', ..] => (1, self.close().map(|()| Some(0))?),
            [b'$'] => (1, (at == self.text.len()).then_some(0)),
            [b'%', b'b', opening, closing, ..] => (4, self.balanced(opening, closing)?),
            [b'%', b'b', ..] => return Err(self.error("unbalanced pattern")),
            [b'%', b'f', b'[', ..] => {
                let set = self.class_at(self.state.in_pattern + 2)?;
                let (before, next) = (self.text[..at].last().unwrap_or(&0), self.text.get(at).unwrap_or(&0));
                (2 + set.len(), (!is_in_class(*before, set) && is_in_class(*next, set)).then_some(0))
            }
            [b'%', b'f', ..] => return Err(self.error("missing '[' after '%f' in pattern")),
            [b'%', digit @ b'0'..=b'9', ..] => (2, self.back_reference(usize::from(digit - b'0'))?),
            _ => return self.match_repetition(),
        };
        self.state.in_pattern += pattern_bytes;
        self.state.in_text += text_bytes.unwrap_or(0);
        Ok(text_bytes.is_some())
    }

    /// Matches a character class with its quantifier, if any.
    fn match_repetition(&mut self) -> mlua::Result<bool> {
        let State { in_text: start, in_pattern: class_at, .. } = self.state;
        let class = self.class_at(class_at)?;
        let suffix = self.pattern.get(class_at + class.len()).filter(|suffix| b"?*+-".contains(suffix));
        let (min, max) = match suffix {
            None => (1, 1),
            Some(b'?') => (0, 1),
            Some(b'*') => (0, usize::MAX),
            Some(b'+') => (1, usize::MAX),
            Some(_) => (0, 0),
        };
        let mut taken = 0;
        while taken < max && self.has_class_at(start + taken, class)? {
            taken += 1;
        }
        self.state.in_pattern += class.len() + usize::from(suffix.is_some());
        self.state.in_text += taken;
        if max == 0 {
            self.remember(Choice::Longer(class_at))?;
        } else if taken > min {
            self.remember(Choice::Shorter(start + min))?;
        }
        Ok(taken >= min)
    }

    fn remember(&mut self, choice: Choice) -> mlua::Result<()> {
        self.choices.push((self.state, choice));
        if size_of_val(&self.choices[..]) > watchdog::memory_bytes() {
            Err(Abort::Memory.raise())
        } else {
            Ok(())
        }
    }

    /// Backtracks to the latest repetition that can match another length. Returns whether there is one.
    fn backtrack(&mut self) -> mlua::Result<bool> {
        while let Some((state, choice)) = self.choices.pop() {
            let in_text = match choice {
                Choice::Shorter(least) if state.in_text > least => state.in_text - 1,
                Choice::Longer(class_at)
                    if self.has_class_at(state.in_text, &self.pattern[class_at..state.in_pattern - 1])? =>
                {
                    state.in_text + 1
                }
                _ => continue,
            };
            self.state = State { in_text, ..state };
            self.choices.push((self.state, choice));
            return Ok(true);
        }
        Ok(false)
    }

    fn has_class_at(&mut self, offset: usize, class: &[u8]) -> mlua::Result<bool> {
        self.steps.count(class.len())?;
        Ok(self.text.get(offset).is_some_and(|byte| is_in_class(*byte, class)))
    }

    /// Returns the class that begins at this offset of the pattern: a character, `%` and a character, or a set in brackets.
    fn class_at(&mut self, offset: usize) -> mlua::Result<&'a [u8]> {
        let rest = &self.pattern[offset..];
        match rest {
            [b'%'] => Err(self.error("malformed pattern (ends with '%')")),
            [b'%', ..] => Ok(&rest[..2]),
            [b'[', ..] => {
                // The first member may be a closing bracket.
                let mut end = if rest.starts_with(b"[^") { 2 } else { 1 };
                loop {
                    let member =
                        rest.get(end).ok_or_else(|| self.error("malformed pattern (missing ']')"))?;
                    end += if *member == b'%' { 2 } else { 1 };
                    if rest.get(end) == Some(&b']') {
                        return self.steps.count(end).map(|()| &rest[..=end]);
                    }
                }
            }
            _ => Ok(&rest[..1]),
        }
    }

    fn open(&mut self, capture: Capture) -> mlua::Result<()> {
        if self.state.captures == u32::BITS as usize {
            return Err(self.error("too many captures"));
        }
        self.state.unfinished |= u32::from(matches!(capture, Capture::Text(_))) << self.state.captures;
        self.captures.truncate(self.state.captures);
        self.captures.push(capture);
        self.state.captures += 1;
        Ok(())
    }

    fn close(&mut self) -> mlua::Result<()> {
        let index =
            self.state.unfinished.checked_ilog2().ok_or_else(|| self.error("invalid pattern capture"))?;
        self.state.unfinished ^= 1 << index;
        if let Capture::Text(range) = &mut self.captures[index as usize] {
            range.end = self.state.in_text;
        }
        Ok(())
    }

    fn is_unfinished(&self, index: usize) -> bool {
        self.state.unfinished >> index & 1 == 1
    }

    /// Returns the length of the text from an opening character to its matching closing one.
    fn balanced(&mut self, opening: u8, closing: u8) -> mlua::Result<Option<usize>> {
        let Some(rest) = self.text[self.state.in_text..].strip_prefix(&[opening]) else { return Ok(None) };
        let mut depth = 1;
        let end = rest.iter().position(|byte| {
            depth += if *byte == closing { -1 } else { i32::from(*byte == opening) };
            depth == 0
        });
        self.steps.count(end.unwrap_or(rest.len())).map(|()| end.map(|end| end + 2))
    }

    /// Returns the length of a capture, counted from 1, if the text repeats it here.
    fn back_reference(&mut self, number: usize) -> mlua::Result<Option<usize>> {
        if number == 0 || number > self.state.captures || self.is_unfinished(number - 1) {
            return Err(self.error("invalid capture index"));
        }
        let Capture::Text(range) = self.captures[number - 1].clone() else { return Ok(None) };
        let captured = &self.text[range];
        self.steps.count_bytes(captured.len())?;
        Ok(self.text[self.state.in_text..].starts_with(captured).then_some(captured.len()))
    }

    fn error(&self, message: &str) -> mlua::Error {
        native::error(self.lua, message)
    }
}

fn is_in_class(byte: u8, class: &[u8]) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_in_named_class(byte, *letter),
        [b'[', b'^', members @ ..] => !is_in_set(byte, members),
        [b'[', members @ ..] => is_in_set(byte, members),
        _ => class[0] == byte,
    }
}

/// `members` includes the closing bracket.
fn is_in_set(byte: u8, mut members: &[u8]) -> bool {
    loop {
        let (is_member, length) = match *members {
            [b'%', letter, ..] => (is_in_named_class(byte, letter), 2),
            [first, b'-', last, _, ..] => ((first..=last).contains(&byte), 3),
            [member, _, ..] => (member == byte, 1),
            _ => return false,
        };
        if is_member {
            return true;
        }
        members = &members[length..];
    }
}

/// An upper-case letter names the complement. Any other character stands for itself.
fn is_in_named_class(byte: u8, letter: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == letter,
    };
    is_member == letter.is_ascii_lowercase()
}
