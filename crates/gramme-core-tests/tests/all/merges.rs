//! The laws by which concurrent writes merge in format level 4, for every type (`docs/protocol/data-types.md#ttls`,
//! `#incremented-elements`).

pub(crate) mod attempts;
pub(crate) mod field_ttls;
mod site;
mod totals;
mod ttls;

use gramme_core::collection::{EditOp, Kind};
use gramme_core::{Record, lww};
use site::{Site, TYPES, Type, merged};

/// Returns the records of a hash and of a counter with every field of format level 4.
pub(crate) fn records_with_all_fields() -> [Record; 2] {
    [Type::Totals(Kind::Hash), Type::Counter].map(|kind| {
        let [mut us, mut eu, _] = Site::sharing(kind, |site| {
            site.write(10, 0);
            site.delete(11);
            site.write(12, 1);
            site.write(13, 2);
        });
        eu.set_ttl(20, Some(30));
        us.write(40, 3);
        eu.write(50, 4);
        us.receive(&eu);
        us.write(60, 5);
        us.record
    })
}

#[test]
fn nothing_is_written_in_formats_4_before_the_upgrade() {
    for kind in TYPES {
        let mut sites = Site::sharing(kind, |site| {
            site.frontier = None;
            site.write(10, 0);
        });
        for (item, site) in (1..).zip(&mut sites) {
            site.write(20, item);
            site.set_ttl(30, Some(100));
        }
        sites[1].tombstone_expired(100);
        sites[2].delete(40);
        let mut all = merged(&sites);
        assert!(!lww::has_timed_formats(&all.record), "{kind:?}");
        all.merge_siblings();
        assert!(!lww::has_timed_formats(&all.record), "{kind:?}");
    }
    let [mut site, ..] = Site::sharing(Type::Totals(Kind::Hash), |site| site.frontier = None);
    (0..2).for_each(|_| site.edit(10, false, [("ann".to_string(), EditOp::Sum(1))]));
    let elements = site.elements(10).expect("a hash");
    assert!(elements.versions().all(|(_, versions)| versions[0].value == "2"));
}
