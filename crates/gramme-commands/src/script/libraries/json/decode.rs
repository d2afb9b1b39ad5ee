//! `cjson.decode`.

use super::{Settings, Switch};
use crate::script::libraries::NESTING_MAX;
use crate::script::native;
use crate::script::watchdog::Steps;
use mlua::{Lua, Table, Value};

enum Token {
    /// One of `{}[]:,`.
    Punctuation(u8),
    Scalar(Value),
    End,
    Invalid(&'static str),
}

/// A table that is being parsed, and the index or key of its next element.
enum Open {
    Array(Table, usize),
    Object(Table, Value),
}

struct Decoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    text: &'a [u8],
    at: usize,
    /// Where the last token begins, or where it is invalid.
    token_at: usize,
    /// The buffer for unescaping a string.
    unescaped: Vec<u8>,
    steps: Steps<'a>,
}

pub(super) fn decode(lua: &Lua, settings: Settings, text: &[u8]) -> mlua::Result<Value> {
    // As in C, a zero byte ends the text.
    let end = memchr::memchr(0, text).unwrap_or(text.len());
    if text.len() >= 2 && end < 2 {
        return Err(native::error(lua, "JSON parser does not support UTF-16 or UTF-32"));
    }
    let (text, steps) = (&text[..end], Steps::new(lua));
    let mut decoder = Decoder { lua, settings, text, at: 0, token_at: 0, unescaped: Vec::new(), steps };
    let value = decoder.value()?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => Err(decoder.expected("the end", &other)),
    }
}

impl Decoder<'_> {
    fn value(&mut self) -> mlua::Result<Value> {
        let (mut open, mut token) = (Vec::new(), self.token()?);
        loop {
            let mut value = match token {
                Token::Scalar(value) => value,
                Token::Punctuation(bracket @ (b'[' | b'{')) => {
                    let table = self.table(open.len() + 1)?;
                    token = self.token()?;
                    match (bracket, &token) {
                        (b'[', Token::Punctuation(b']')) | (b'{', Token::Punctuation(b'}')) => {
                            Value::Table(table)
                        }
                        (b'[', _) => {
                            open.push(Open::Array(table, 1));
                            continue;
                        }
                        _ => {
                            open.push(Open::Object(table, self.key(token)?));
                            token = self.token()?;
                            continue;
                        }
                    }
                }
                other => return Err(self.expected("value", &other)),
            };
            loop {
                let Some(parent) = open.last_mut() else { return Ok(value) };
                if self.add(parent, value)? {
                    break;
                }
                let (Open::Array(table, _) | Open::Object(table, _)) = open.pop().expect("it was the last");
                value = Value::Table(table);
            }
            token = self.token()?;
        }
    }

    fn table(&self, depth: usize) -> mlua::Result<Table> {
        if depth > self.settings.decode_depth_max.min(NESTING_MAX) {
            let message = format!("Found too many nested data structures ({depth}) at character {}", self.at);
            return Err(native::error(self.lua, message));
        }
        self.lua.create_table()
    }

    /// Adds an element to its table, and advances to the next element. Returns whether there is one.
    fn add(&mut self, parent: &mut Open, value: Value) -> mlua::Result<bool> {
        match parent {
            Open::Array(table, index) => {
                table.raw_seti(*index, value)?;
                *index += 1;
                self.continues(b']', "comma or array end")
            }
            Open::Object(table, key) => {
                table.raw_set(&*key, value)?;
                let continues = self.continues(b'}', "comma or object end")?;
                if continues {
                    *key = self.token().and_then(|token| self.key(token))?;
                }
                Ok(continues)
            }
        }
    }

    fn continues(&mut self, closing: u8, expected: &str) -> mlua::Result<bool> {
        match self.token()? {
            Token::Punctuation(byte) if byte == b',' || byte == closing => Ok(byte == b','),
            other => Err(self.expected(expected, &other)),
        }
    }

    /// Returns this token as an object key, and consumes the colon after it.
    fn key(&mut self, token: Token) -> mlua::Result<Value> {
        let Token::Scalar(key @ Value::String(_)) = token else {
            return Err(self.expected("object key string", &token));
        };
        match self.token()? {
            Token::Punctuation(b':') => Ok(key),
            other => Err(self.expected("colon", &other)),
        }
    }

    fn token(&mut self) -> mlua::Result<Token> {
        let before = self.at;
        self.at += count(&self.text[before..], |byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.token_at = self.at;
        let rest = &self.text[self.at..];
        let is_lenient = self.settings.decodes_invalid_numbers == Switch::On;
        let (token, length) = match rest {
            [] => (Token::End, 0),
            [byte @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (Token::Punctuation(*byte), 1),
            [b'"', ..] => (self.string()?, 0),
            [b't', b'r', b'u', b'e', ..] => (Token::Scalar(Value::Boolean(true)), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Scalar(Value::Boolean(false)), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Scalar(Value::NULL), 4),
            [b'-' | b'0'..=b'9', ..] if is_lenient || !is_beyond_json(rest) => self.number(rest)?,
            [b'-' | b'0'..=b'9', ..] => (Token::Invalid("invalid number"), 0),
            _ if is_lenient && is_beyond_json(rest) => self.number(rest)?,
            _ => (Token::Invalid("invalid token"), 0),
        };
        self.at += length;
        self.steps.count_value()?;
        self.steps.count_bytes(self.at - before).map(|()| token)
    }

    fn number(&self, text: &[u8]) -> mlua::Result<(Token, usize)> {
        let digits = &text[..number_length(text)];
        let number = match str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()) {
            Some(number) => Some(number),
            // Hexadecimal numbers are left to Lua, which reads them with C's `strtod`.
            None => self.lua.coerce_number(Value::String(self.lua.create_string(digits)?))?,
        };
        let token =
            number.map_or(Token::Invalid("invalid number"), |number| Token::Scalar(Value::Number(number)));
        Ok((token, digits.len()))
    }

    fn string(&mut self) -> mlua::Result<Token> {
        self.at += 1;
        self.unescaped.clear();
        let reason = loop {
            let rest = &self.text[self.at..];
            let literal_len = memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
            self.unescaped.extend_from_slice(&rest[..literal_len]);
            self.at += literal_len;
            self.steps.count(4)?;
            let (character, length) = match &rest[literal_len..] {
                [] => break "unexpected end of string",
                [b'"', ..] => {
                    self.at += 1;
                    return Ok(Token::Scalar(Value::String(self.lua.create_string(&self.unescaped)?)));
                }
                [_, b'b', ..] => ('\x08', 2),
                [_, b't', ..] => ('\t', 2),
                [_, b'n', ..] => ('\n', 2),
                [_, b'f', ..] => ('\x0c', 2),
                [_, b'r', ..] => ('\r', 2),
                [_, byte @ (b'"' | b'/' | b'\\'), ..] => (*byte as char, 2),
                escape @ [_, b'u', ..] => match unicode_escape(escape) {
                    Some(character) => (character, 6 * character.len_utf16()),
                    None => break "invalid unicode escape code",
                },
                _ => break "invalid escape code",
            };
            self.unescaped.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            self.at += length;
        };
        self.token_at = self.at;
        Ok(Token::Invalid(reason))
    }

    fn expected(&self, expected: &str, token: &Token) -> mlua::Error {
        let found = match token {
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(reason) => reason,
        };
        let position = self.token_at + 1;
        native::error(self.lua, format_args!("Expected {expected} but found {found} at character {position}"))
    }
}

/// Reads `\uXXXX`, or two of them that are a surrogate pair.
fn unicode_escape(text: &[u8]) -> Option<char> {
    let unit = |escape: &[u8; 6]| {
        let digits = escape.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | (*digit as char).to_digit(16)? as u16))
    };
    char::decode_utf16(text.as_chunks().0.iter().map_while(unit)).next()?.ok()
}

/// Returns whether the text begins like a number that C reads and JSON forbids.
fn is_beyond_json(text: &[u8]) -> bool {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    text.starts_with(b"+")
        || matches!(unsigned, [b'0', b'x' | b'X' | b'0'..=b'9', ..])
        || begins_with(unsigned, "inf")
        || begins_with(unsigned, "nan")
}

/// Returns how many bytes C's `strtod` would read.
fn number_length(text: &[u8]) -> usize {
    let sign = sign_length(text);
    let rest = &text[sign..];
    let word = ["infinity", "inf", "nan"].into_iter().find(|word| begins_with(rest, word)).map(str::len);
    let hex = || {
        let digits = rest.get(2..).filter(|_| begins_with(rest, "0x"))?;
        Some(2 + digits_length(digits, u8::is_ascii_hexdigit, "p")?)
    };
    let length = word.or_else(hex).or_else(|| digits_length(rest, u8::is_ascii_digit, "e"));
    length.map_or(0, |length| sign + length)
}

/// Returns the length of digits with an optional point and an optional exponent; `None` without a digit.
fn digits_length(text: &[u8], is_digit: fn(&u8) -> bool, exponent_letter: &str) -> Option<usize> {
    let integer = count(text, is_digit);
    let fraction = text[integer..].strip_prefix(b".").map(|rest| count(rest, is_digit));
    if integer + fraction.unwrap_or(0) == 0 {
        return None;
    }
    let mantissa = integer + fraction.map_or(0, |digits| 1 + digits);
    if !begins_with(&text[mantissa..], exponent_letter) {
        return Some(mantissa);
    }
    let digits_at = mantissa + 1 + sign_length(&text[mantissa + 1..]);
    Some(match count(&text[digits_at..], u8::is_ascii_digit) {
        0 => mantissa,
        digits => digits_at + digits,
    })
}

fn sign_length(text: &[u8]) -> usize {
    usize::from(matches!(text, [b'+' | b'-', ..]))
}

fn begins_with(text: &[u8], word: &str) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
}

/// Returns how many bytes at the start of a text pass a test.
fn count(text: &[u8], test: impl Fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| test(byte)).count()
}
