//! Remembers the contexts that one user has seen, for read-your-writes consistency across nodes and processes.

use crate::memory::{Caller, Memory};
use std::collections::VecDeque;

/// The contexts of the keys that a session most recently read or wrote, newest last. Each key is identified by the `bucket/key` part of its
/// URL path, such as `carts/ann`.
///
/// A part of the token is `key=context`. A dot and the context for a put may follow, or only the dot if that is the same.
#[derive(Debug, Default)]
pub(crate) struct RecentContexts(VecDeque<(String, String)>);

impl RecentContexts {
    /// Parses a token, and skips invalid parts: the text may come from a cookie, which can contain anything.
    pub(crate) fn parse(token: &str, memory: &Memory) -> RecentContexts {
        let mut contexts = RecentContexts::default();
        for (key, context) in token.split('&').filter_map(|part| part.split_once('=')) {
            let is_plain = |text: &str, others: &str| {
                !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
            };
            let is_key = key
                .split_once('/')
                .is_some_and(|(bucket, key)| is_plain(bucket, "_-.") && is_plain(key, "_-~%"));
            let (context, for_put) = match context.split_once('.') {
                Some((context, "")) => (context, Some(context)),
                Some((context, for_put)) => (context, Some(for_put)),
                None => (context, None),
            };
            if is_key && is_plain(context, "_-") && for_put.is_none_or(|text| is_plain(text, "_-")) {
                contexts.insert(key, context);
                if for_put.is_some() {
                    memory.note((Caller::Anyone, key.to_string()), for_put, false);
                }
            }
        }
        contexts
    }

    /// Returns the contexts as text. If it would be too long for a cookie, the oldest are left out.
    pub(crate) fn token(&self, memory: &Memory) -> String {
        let mut token = String::new();
        for (key, context) in self.0.iter().rev() {
            let part = match memory.find(&(Caller::Anyone, key.clone())).and_then(|known| known.peek()) {
                Some(for_put) if for_put == *context => format!("{key}={context}."),
                Some(for_put) => format!("{key}={context}.{for_put}"),
                None => format!("{key}={context}"),
            };
            if token.is_empty() {
                token = part;
            } else if part.len() + 1 + token.len() <= TOKEN_MAX {
                token = format!("{part}&{token}");
            } else {
                break;
            }
        }
        if token.len() > TOKEN_MAX { String::new() } else { token }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == key).map(|(_, context)| &**context)
    }

    pub(crate) fn insert(&mut self, key: &str, context: &str) {
        self.forget(key);
        self.0.push_back((key.to_string(), context.to_string()));
        if self.0.len() > KEYS_MAX {
            self.0.pop_front();
        }
    }

    pub(crate) fn forget(&mut self, key: &str) {
        self.0.retain(|(known, _)| known != key);
    }
}

/// How many keys a session remembers.
const KEYS_MAX: usize = 16;
/// The maximum token length, in characters. Browsers accept cookies of 4096, including the name and attributes.
const TOKEN_MAX: usize = 3800;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_the_latest_keys_and_goes_on_elsewhere() {
        let memory = Memory::default();
        let mut contexts = RecentContexts::default();
        (0..20).for_each(|at| contexts.insert(&format!("carts/u{at}"), &format!("c{at}")));
        contexts.insert("carts/u4", "newer");
        let other = RecentContexts::parse(&contexts.token(&memory), &memory);
        assert_eq!((other.get("carts/u3"), other.get("carts/u4")), (None, Some("newer")));
        assert_eq!(other.token(&memory), contexts.token(&memory));
        assert!(
            contexts.token(&memory).ends_with("&carts/u19=c19&carts/u4=newer"),
            "{}",
            contexts.token(&memory)
        );
        contexts.insert("carts/long", &"x".repeat(TOKEN_MAX - 30));
        assert_eq!(RecentContexts::parse(&contexts.token(&memory), &memory).0.len(), 2);
    }

    #[test]
    fn what_is_no_token_is_left_out() {
        let memory = Memory::default();
        for odd in
            ["", "&&", "carts=x", "carts/ann", "carts/ann=", "carts/ann=x y", "a/b/c=x", "\r\n/a=b", "ä/b=c"]
        {
            assert_eq!(RecentContexts::parse(odd, &memory).token(&memory), "", "{odd}");
        }
        assert_eq!(RecentContexts::parse("odd&carts/a%2Fb=x-_1&=", &memory).get("carts/a%2Fb"), Some("x-_1"));
    }
}
