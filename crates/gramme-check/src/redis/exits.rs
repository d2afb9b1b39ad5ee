//! Guesses the order of concurrent pushes from when their elements leave the list. Otherwise a search finds a wrong order out only at the
//! pop, and by then has tried all orders of the pushes in between.

use super::history::{Operation, Words};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Exits<'a>(BTreeMap<&'a str, Exit>);

#[derive(Clone, Copy)]
enum Exit {
    /// When the first command that showed it was invoked, and when it returned.
    Popped(u64, u64),
    /// Its position in the last LRANGE that has it.
    Stayed(usize),
}

impl<'a> Exits<'a> {
    pub(super) fn new(operations: &[&'a Operation]) -> Exits<'a> {
        let mut exits = BTreeMap::new();
        for operation in operations {
            for (words, reply) in operation.commands_with_replies() {
                for (position, element) in reply.texts().into_iter().enumerate() {
                    if !matches!(exits.get(element), Some(Exit::Popped(..))) {
                        let popped = Exit::Popped(operation.invoked, operation.returned);
                        exits.insert(
                            element,
                            if words[0] == "LRANGE" { Exit::Stayed(position) } else { popped },
                        );
                    }
                }
            }
        }
        Exits(exits)
    }

    /// Whether both commands push to the same end of a list, and the first one's element leaves it earlier.
    pub(super) fn is_before(&self, one: &Words, other: &Words) -> bool {
        let ([name, _, first], [_, _, second]) = (&one[..], &other[..]) else { return false };
        if self.0.is_empty() || !matches!(name.as_str(), "LPUSH" | "RPUSH") || one[..2] != other[..2] {
            return false;
        }
        match (self.0.get(first.as_str()), self.0.get(second.as_str())) {
            (Some(Exit::Popped(_, returned)), Some(Exit::Popped(invoked, _))) => returned < invoked,
            (Some(Exit::Popped(..)), Some(Exit::Stayed(_))) => true,
            (Some(Exit::Stayed(one)), Some(Exit::Stayed(other))) => {
                if name == "RPUSH" {
                    one < other
                } else {
                    one > other
                }
            }
            _ => false,
        }
    }
}
