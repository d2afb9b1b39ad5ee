//! Finds out from a script's text whether it looks at the reply to PUBLISH. Few scripts do, and an exact count costs a second run.

/// Whether the script has a call that may be a PUBLISH, and that is not a statement of its own.
pub(super) fn may_use_publish_reply(source: &[u8]) -> bool {
    let tokens = tokens(source);
    (1..tokens.len().saturating_sub(1)).filter(|&at| tokens[at] == b"(").any(|open| {
        let (function, command) = (tokens[open - 1], tokens[open + 1]);
        let may_publish = match command {
            [b'\'' | b'"', name @ .., _] => {
                [&b"publish"[..], b"spublish"].iter().any(|known| name.eq_ignore_ascii_case(known))
            }
            _ => function.to_ascii_lowercase().ends_with(b"call"),
        };
        let path = tokens[..open - 1].rchunks_exact(2).take_while(|pair| pair[1] == b".").count();
        may_publish && tokens[..open - 1 - 2 * path].last().is_some_and(|before| expects_value(before))
    })
}

fn expects_value(token: &[u8]) -> bool {
    let keywords = ["and", "elseif", "if", "in", "not", "or", "return", "until", "while"];
    matches!(token, [symbol] if b"=(,{[+-*/%^<>.#".contains(symbol))
        || keywords.iter().any(|word| word.as_bytes() == token)
}

/// Splits Lua into names, quoted strings and single symbols. Leaves out line comments.
fn tokens(mut source: &[u8]) -> Vec<&[u8]> {
    let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let mut tokens = Vec::new();
    while let [first, rest @ ..] = source {
        let is_comment = source.starts_with(b"--");
        let len = match first {
            _ if is_comment => source.iter().take_while(|&&byte| byte != b'\n').count(),
            b'\'' | b'"' => {
                let mut is_escaped = false;
                let is_end = |byte: &u8| {
                    let was_escaped = is_escaped;
                    is_escaped = !was_escaped && *byte == b'\\';
                    !was_escaped && (byte == first || *byte == b'\n')
                };
                rest.iter().position(is_end).map_or(source.len(), |end| end + 2)
            }
            _ => source.iter().take_while(|byte| is_in_name(byte)).count().max(1),
        };
        if !is_comment && !first.is_ascii_whitespace() {
            tokens.push(&source[..len]);
        }
        source = &source[len..];
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::may_use_publish_reply;

    #[test]
    fn only_a_call_whose_value_is_used_counts() {
        for (source, is_used) in [
            ("return redis.call('publish', 'news', 'x')", true),
            ("local n = -- the count\n rcall(\"SPUBLISH\", a, b)", true),
            ("if redis.pcall(ARGV[1], KEYS[1], 'x') == 0 then end", true),
            ("t[#t + 1] = redis.call(unpack(ARGV))", true),
            ("local a = redis.call('get', 'it\\'s') redis.call('publish', 'news', a) return a", false),
            ("if x then redis.call(ARGV[4], KEYS[2], ARGV[1]); return 1; end", false),
            ("redis.call('publish', 'a', 'b') -- return redis.call('publish', 'a', 'b')", false),
            ("('", false),
        ] {
            assert_eq!(may_use_publish_reply(source.as_bytes()), is_used, "{source}");
        }
    }
}
