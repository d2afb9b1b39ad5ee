//! The laws by which concurrent writes merge, for every type (`docs/protocol/data-types.md#ttls`,
//! `#incremented-elements`).

pub(crate) mod attempts;
pub(crate) mod field_ttls;
mod site;
mod totals;
mod ttls;

use gramme_core::Record;
use gramme_core::collection::Kind;
use site::{Site, Type};

/// Returns the records of a hash and of a counter with every field of their metadata.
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
