//! A file imports only from its own layer and from those below. `src/lib.rs` describes the layers.

#[path = "../../../gramme-node/tests/layers/imports.rs"]
mod imports;

#[test]
fn no_import_points_upward() {
    imports::assert_none_points_upward(&[
        "os",
        "config",
        "net",
        "telemetry",
        "users",
        "runtime",
        "peers",
        "service",
        "keys",
        "doors",
        "shard",
        "run",
    ]);
}
