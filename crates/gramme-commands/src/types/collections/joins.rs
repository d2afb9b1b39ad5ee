//! Unions, intersections and differences, shared by sets and sorted sets. Their cost is known in advance, so one that is too large is
//! refused before it starts.

use crate::Budget;
use bytes::Bytes;
use gramme_core::collection::Elements;
use gramme_wire::resp::Reply;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) type Names = BTreeSet<Bytes>;

/// Charges for a pass over each collection.
pub(crate) fn charge_union(budget: &Budget, all: &[Arc<Elements>]) -> Result<(), Reply> {
    Ok(budget.visit(all.iter().map(|one| Budget::cost(one)).sum())?)
}

/// Charges for looking up the names of the smallest collection in all others.
pub(crate) fn charge_intersection(budget: &Budget, all: &[Arc<Elements>]) -> Result<(), Reply> {
    let smallest = all.iter().min_by_key(|one| one.len());
    Ok(budget.visit(smallest.map_or(0, |smallest| Budget::cost(smallest) * all.len()))?)
}

pub(crate) fn union(budget: &Budget, all: &[Arc<Elements>]) -> Result<Names, Reply> {
    charge_union(budget, all)?;
    let mut names = Names::new();
    for name in all.iter().flat_map(|one| one.names()) {
        names.insert(name.clone());
        budget.check_result(names.len())?;
    }
    Ok(names)
}

pub(crate) fn intersection(budget: &Budget, all: &[Arc<Elements>]) -> Result<Names, Reply> {
    Ok(common_names(budget, all)?.cloned().collect())
}

/// Returns the size of the intersection, up to `limit`.
pub(crate) fn count_common(budget: &Budget, all: &[Arc<Elements>], limit: usize) -> Result<Reply, Reply> {
    Ok(Reply::Integer(common_names(budget, all)?.take(limit).count() as i64))
}

fn common_names<'e>(
    budget: &Budget,
    all: &'e [Arc<Elements>],
) -> Result<impl Iterator<Item = &'e Bytes> + use<'e>, Reply> {
    charge_intersection(budget, all)?;
    let mut others: Vec<&Elements> = all.iter().map(|one| &**one).collect();
    others.sort_by_key(|one| one.len());
    let smallest = (!others.is_empty()).then(|| others.remove(0));
    let names = smallest.into_iter().flat_map(Elements::names);
    Ok(names.filter(move |name| others.iter().all(|other| other.contains(name))))
}

/// Returns the names that only the first collection has.
pub(crate) fn difference(budget: &Budget, all: &[Arc<Elements>]) -> Result<Names, Reply> {
    let Some((first, others)) = all.split_first() else { return Ok(Names::new()) };
    let first_cost = Budget::cost(first);
    budget.visit(all.iter().map(|one| Budget::cost(one).min(first_cost)).sum())?;
    let mut names: Names = first.names().cloned().collect();
    for other in others {
        if Budget::cost(other) < first_cost {
            other.names().for_each(|name| _ = names.remove(name));
        } else {
            names.retain(|name| !other.contains(name));
        }
    }
    Ok(names)
}
