//! The commands that add numbered *tokens* to a key of each type, read them and remove them. In a collection, a token is an element. In a
//! number, it is a power of 4, so that the sum shows how often each was added.

use gramme_wire::resp::Reply;

pub type Token = u32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataType {
    Counter,
    /// One field of a hash, which HINCRBY changes.
    HashSum,
    /// One member of a sorted set, which ZINCRBY changes.
    ScoreSum,
    Hash,
    Set,
    SortedSet,
    List,
    Stream,
    /// A string, which holds only its latest token.
    String,
}

impl DataType {
    pub(super) const ALL: [DataType; 9] = [
        DataType::Counter,
        DataType::HashSum,
        DataType::ScoreSum,
        DataType::Hash,
        DataType::Set,
        DataType::SortedSet,
        DataType::List,
        DataType::Stream,
        DataType::String,
    ];

    pub(super) fn add(self, key: &str, token: Token) -> String {
        let by = 1u64 << (2 * token);
        match self {
            DataType::Counter => format!("INCRBY {key} {by}"),
            DataType::HashSum => format!("HINCRBY {key} sum {by}"),
            DataType::ScoreSum => format!("ZINCRBY {key} {by} sum"),
            DataType::Hash => format!("HSET {key} t{token} value"),
            DataType::Set => format!("SADD {key} t{token}"),
            DataType::SortedSet => format!("ZADD {key} {token} t{token}"),
            DataType::List => format!("RPUSH {key} t{token}"),
            DataType::Stream => format!("XADD {key} * field t{token}"),
            DataType::String => format!("SET {key} t{token}"),
        }
    }

    pub(super) fn read(self, key: &str) -> String {
        match self {
            DataType::Counter | DataType::String => format!("GET {key}"),
            DataType::HashSum => format!("HGET {key} sum"),
            DataType::ScoreSum => format!("ZSCORE {key} sum"),
            DataType::Hash => format!("HKEYS {key}"),
            DataType::Set => format!("SMEMBERS {key}"),
            DataType::SortedSet => format!("ZRANGE {key} 0 -1"),
            DataType::List => format!("LRANGE {key} 0 -1"),
            DataType::Stream => format!("XRANGE {key} - +"),
        }
    }

    /// Returns a transaction whose first reply has exactly the tokens that it removes.
    pub(super) fn drain(self, key: &str, deletes_key: bool) -> Vec<String> {
        let removal = match self {
            _ if deletes_key => format!("DEL {key}"),
            DataType::Counter | DataType::String => return vec![format!("GETDEL {key}")],
            DataType::Set => return vec![format!("SPOP {key}")],
            DataType::List => return vec![format!("LPOP {key}")],
            DataType::HashSum => format!("HDEL {key} sum"),
            DataType::ScoreSum => format!("ZREM {key} sum"),
            DataType::Hash => format!("UNLINK {key}"),
            DataType::SortedSet => format!("ZREMRANGEBYRANK {key} 0 -1"),
            DataType::Stream => format!("XTRIM {key} MAXLEN 0"),
        };
        vec![self.read(key), removal]
    }

    /// Returns the tokens in the reply to a read or a drain, each as often as it occurs.
    pub(super) fn tokens(self, reply: &Reply) -> Vec<Token> {
        match reply {
            Reply::Counted(_, reply) => self.tokens(reply),
            Reply::Array(items) | Reply::Set(items) => {
                items.iter().flat_map(|item| self.tokens(item)).collect()
            }
            Reply::Double(score) => tokens_in_sum(*score as i64),
            Reply::Value(bytes) => {
                let text = String::from_utf8_lossy(bytes);
                match self {
                    DataType::Counter | DataType::HashSum | DataType::ScoreSum => {
                        tokens_in_sum(text.parse().expect("a sum of integers is an integer"))
                    }
                    _ => Vec::from_iter(text.strip_prefix('t').and_then(|number| number.parse().ok())),
                }
            }
            _ => Vec::new(),
        }
    }
}

fn tokens_in_sum(sum: i64) -> Vec<Token> {
    (0..32).flat_map(|token| std::iter::repeat_n(token, (sum >> (2 * token) & 3) as usize)).collect()
}

/// How many powers of 4 a score can hold exactly.
pub(super) const TOKENS_MAX: Token = 24;
