//! Scripted cases that random walks over regions reach too rarely.

use super::world::{HOMES, World};
use crate::model::world::Past;
use crate::world::rng::Rng;
use gramme_core::{Context, Frontier};

/// A parked region misses an overwrite, which then gets a sibling. After the return, one push takes that region's seen clock past the
/// frontier, so it verifies nothing. Returns whether it drops the overwritten value all the same.
pub fn returning_region_drops_overwritten_value() -> bool {
    let mut world = World::with_regions(Rng::stream(0, "region case", 0), 2, true);
    let (writer, key, parked_homes) = (0, 0, HOMES..2 * HOMES);
    let blind = || (key, Context::blind(), Past::default());
    world.immediately(|world| world.write(writer, blind(), false));
    world.settle();

    world.change_link(0, 1);
    (0..HOMES).for_each(|at| world.adopt_links(at));
    let read = world.read(key, writer);
    world.immediately(|world| world.write(writer, read, false));
    (0..3).for_each(|_| world.exchange_within(0));
    let frontier = world.homes[writer].live.frontier.clone();
    world.immediately(|world| world.write(writer, blind(), false));

    let pushed = world.homes[writer].live.records[key].clone();
    for at in parked_homes {
        assert!(
            !world.homes[at].live.seen.bases().reaches(&frontier),
            "the frontier has left the region behind"
        );
        world.merge(at, key, &pushed, &Frontier::none());
        assert!(world.homes[at].live.seen.bases().reaches(&frontier), "the region has no reason to verify");
    }
    world.settle();
    world.check(key).is_ok()
}
