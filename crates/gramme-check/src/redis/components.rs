//! Splits the operations of a group into components that share no key. Linearizability is local: the group has a valid order exactly if each
//! component has one. A search in a component need not repeat its work for every interleaving with the others.

use super::history::{Operation, Request};
use super::scripts::Script;
use std::collections::BTreeSet;

/// Returns the components, each with its operations in their given order, or `None` if the group cannot be split.
pub(super) fn split<'a>(group: &str, operations: &[&'a Operation]) -> Option<Vec<Vec<&'a Operation>>> {
    let keys = operations.iter().map(|operation| keys(group, operation)).collect::<Option<Vec<_>>>()?;
    let mut components = Vec::<BTreeSet<&str>>::new();
    for own in &keys {
        let touched = components.extract_if(.., |component| !component.is_disjoint(own));
        let joined = touched.flatten().chain(own.iter().copied()).collect();
        components.push(joined);
    }
    let members = |component: &BTreeSet<&str>| {
        let members = operations.iter().zip(&keys).filter(|(_, own)| own.is_subset(component));
        members.map(|(operation, _)| *operation).collect()
    };
    (components.len() > 1).then(|| components.iter().map(members).collect())
}

/// Returns `None` if the operation may depend on keys that it does not name, as a script and the EXEC after a WATCH do.
fn keys<'a>(group: &str, operation: &'a Operation) -> Option<BTreeSet<&'a str>> {
    let commands = operation.request.commands();
    let has_hidden_keys = matches!(operation.request, Request::Multi { watched: true, .. })
        || commands.iter().any(|words| Script::called_by(words).is_some());
    let is_key = |word: &&str| word.split_once('/').is_some_and(|(prefix, _)| prefix == group);
    let keys: BTreeSet<&str> = commands.iter().flatten().map(String::as_str).filter(is_key).collect();
    (!has_hidden_keys && !keys.is_empty()).then_some(keys)
}
