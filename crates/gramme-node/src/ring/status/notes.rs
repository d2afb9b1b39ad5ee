//! Describes the changes between two layouts that the history's lists of members do not show.

use super::moved;
use gramme_core::Layout;
use gramme_core::region::LinkState;

pub(super) fn between(before: &Layout, after: &Layout) -> Vec<String> {
    let notes = [members(before, after), strict_buckets(before, after), regions(before, after)].concat();
    let is_same = before.members() == after.members() && before.n() == after.n() && moved(before, after) == 0;
    if notes.is_empty() && is_same && after.back_to() == 0 {
        return vec!["no change; members that have lost data vote again".to_owned()];
    }
    notes
}

fn members(before: &Layout, after: &Layout) -> Vec<String> {
    let mut notes = Vec::new();
    for old in before.members() {
        let name = &old.name;
        if after.lost().contains(&old.id) && !before.lost().contains(&old.id) {
            notes.push(format!("{name} is lost"));
        }
        let Some(new) = after.member(old.id) else { continue };
        notes.extend((new.zone != old.zone).then(|| format!("{name} is in zone {}", new.zone)));
        notes.extend((new.weight != old.weight).then(|| format!("{name} has weight {}", new.weight)));
    }
    notes
}

fn strict_buckets(before: &Layout, after: &Layout) -> Vec<String> {
    let (before, after) = (before.strict_buckets(), after.strict_buckets());
    let changed = after.all().iter().filter_map(|new| match before.get(&new.name) {
        None => Some(format!("bucket {} becomes strict", new.name)),
        Some(old) => (old.group != new.group).then(|| format!("bucket {} is recovered", new.name)),
    });
    let removed = before.all().iter().filter(|old| after.get(&old.name).is_none());
    changed.chain(removed.map(|old| format!("bucket {} is no longer strict", old.name))).collect()
}

fn regions(before: &Layout, after: &Layout) -> Vec<String> {
    let changed = after.regions().all().iter().filter_map(|new| {
        let old = before.regions().get(new.id);
        let change = match new.state {
            _ if old == Some(new) => return None,
            state if old.is_some_and(|old| old.state == state) => "has new addresses",
            LinkState::Linked => "is linked",
            LinkState::Parked => "is parked",
            LinkState::Removed => "is removed",
        };
        Some(format!("region {} {change}", new.name))
    });
    changed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::strict::{GroupId, StrictBucket};
    use gramme_core::{Incarnation, Member, NodeId};

    #[test]
    fn a_layout_that_moves_nothing_says_what_it_is_for() {
        let member = |weight| Member {
            id: NodeId(1),
            name: "n1".to_owned(),
            address: "n1:1".to_owned(),
            http: "n1:2".to_owned(),
            zone: "a".to_owned(),
            weight,
        };
        let [plain, heavy] = [1, 2].map(|weight| Layout::first(vec![member(weight)], 1, 16).expect("valid"));
        let with_bank = |incarnation| {
            let bank = StrictBucket::new("bank", GroupId::new(0, Incarnation(incarnation)), Vec::new());
            plain.clone().with_strict_buckets(plain.strict_buckets().with(bank))
        };
        assert_eq!(between(&plain, &with_bank(1)), ["bucket bank becomes strict"]);
        assert_eq!(between(&with_bank(1), &with_bank(2)), ["bucket bank is recovered"]);
        assert_eq!(between(&with_bank(2), &plain), ["bucket bank is no longer strict"]);
        assert_eq!(between(&plain, &heavy), ["n1 has weight 2"]);
        assert_eq!(between(&plain, &plain), ["no change; members that have lost data vote again"]);
    }
}
