//! A file imports only from its own layer and from those below, so a reader can understand a layer without those above it.

#[path = "layers/imports.rs"]
mod imports;

#[test]
fn no_import_points_upward() {
    imports::assert_none_points_upward(&[
        "store",
        "replica",
        "peers",
        "shard",
        "coordinate",
        "transact",
        "strict",
        "feed",
        "snapshot",
        "heal",
        "ring",
        "front",
    ]);
}

#[test]
fn every_way_to_write_an_import_is_seen() {
    let text = "use crate::{\n    env::Env,\n    heal::{exchange, trees},\n};\n// crate::front is a comment\nlet x = crate::ring::steps::look(node);";
    assert_eq!(imports::imported_modules(text).collect::<Vec<_>>(), ["env", "heal", "ring"]);
}
