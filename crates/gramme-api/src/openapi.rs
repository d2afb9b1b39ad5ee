//! Keeps the schemas in `openapi.json` equal to the types of this crate. The rest of that file is edited directly.

use crate::{
    activity, feed, layout, overview, plan, problem, redis, repair, requests, restore, ring, settings, sizes,
    snapshot, status, strict, traffic, transfers,
};
use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use serde_json::Value;

fn schemas() -> Value {
    // The defaults only serve to read the responses of other releases.
    let without_defaults = RecursiveTransform(|schema: &mut Schema| drop(schema.remove("default")));
    let mut settings = SchemaSettings::draft2020_12().for_serialize().with_transform(without_defaults);
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    generator.subschema_for::<(layout::Committed, layout::History, layout::Layouts, plan::Plan)>();
    generator.subschema_for::<(overview::Overview, status::Status, status::Addresses, problem::Problem)>();
    generator.subschema_for::<(repair::Repair, restore::RestoreReport, transfers::Transfers)>();
    generator.subschema_for::<(redis::SlowCommands, snapshot::Snapshot, snapshot::Writes)>();
    generator.subschema_for::<(ring::Ring, ring::Placement, sizes::Sizes, sizes::NodeSizes)>();
    generator.subschema_for::<(traffic::ClusterLatency, traffic::LatencyHistory, traffic::Load)>();
    generator.subschema_for::<(settings::Buckets, settings::BucketNames, settings::RemovedKeys)>();
    generator.subschema_for::<(settings::Users, settings::RemovedUser, settings::RestoredUsers)>();
    generator.subschema_for::<(requests::RingChange, requests::Commit, requests::PauseTransfers)>();
    generator.subschema_for::<(requests::BucketChange, requests::UserChange, settings::Upgrade)>();
    generator
        .subschema_for::<(strict::StrictBuckets, strict::Recovered, feed::FeedRequest, feed::FeedLine)>();
    generator.subschema_for::<(activity::Top, activity::FinishedRequests, activity::MonitorLine)>();
    generator.subschema_for::<activity::ClusterSettings>();
    generator.subschema_for::<requests::restore_users::Body>();
    let mut schemas = generator.take_definitions(true);
    schemas.sort_keys();
    schemas.into()
}

#[test]
fn the_openapi_schemas_are_those_of_the_types() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
    let written: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let mut expected = written.clone();
    expected["components"]["schemas"] = schemas();
    expected["info"]["version"] = env!("CARGO_PKG_VERSION").into();
    if std::env::var_os("GRAMME_WRITE_OPENAPI").is_some() {
        return std::fs::write(path, format!("{expected:#}\n")).unwrap();
    }
    assert!(written == expected, "openapi.json is outdated: run this test with GRAMME_WRITE_OPENAPI=1");
}
