//! Checks the types against responses of `gramme dev` in `golden/current/`. A file is named `ROUTE.SITUATION.json`. Long lists are cut to
//! their first two entries.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]

use gramme_api::requests::{BucketChange, RingChange, UserChange};
use gramme_api::{
    layout, overview, plan, repair, restore, ring, settings, sizes, status, traffic, transfers,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// Returns the route, the file name and the contents of each response.
fn responses() -> Vec<(String, String, Value)> {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/current")).unwrap();
    let read = |file: fs::DirEntry| {
        let name = file.file_name().into_string().unwrap();
        let json = serde_json::from_slice(&fs::read(file.path()).unwrap()).unwrap();
        (name.split('.').next().unwrap().to_owned(), name, json)
    };
    files.map(|file| read(file.unwrap())).collect()
}

fn response(name: &str) -> Value {
    responses().into_iter().find(|(_, file, _)| file == name).unwrap().2
}

/// Parses a response as the type of its route, and serializes it again.
fn round_trip(route: &str, json: &Value) -> Value {
    fn through<T: Serialize + DeserializeOwned>(json: &Value) -> Value {
        json!(T::deserialize(json).unwrap_or_else(|error| panic!("{error}: {json}")))
    }
    match route {
        "addresses" => through::<status::Addresses>(json),
        "bucket" => through::<settings::Bucket>(json),
        "buckets" => through::<settings::Buckets>(json),
        "bucket-names" => through::<settings::BucketNames>(json),
        "bucket-remove" => through::<settings::RemovedKeys>(json),
        "commit" => through::<layout::Committed>(json),
        "history" => through::<layout::History>(json),
        "homes" => through::<ring::Placement>(json),
        "latency" => through::<traffic::LatencyHistory>(json),
        "layout" => through::<layout::Layouts>(json),
        "load" => through::<traffic::Load>(json),
        "overview" => through::<overview::Overview>(json),
        "overview-latency" => through::<traffic::ClusterLatency>(json),
        "plan" => through::<plan::Plan>(json),
        "repair" => through::<repair::Repair>(json),
        "restore" => through::<restore::RestoreReport>(json),
        "ring" => through::<ring::Ring>(json),
        "sizes" => through::<sizes::Sizes>(json),
        "status" => through::<status::Status>(json),
        "transfers" => through::<transfers::Transfers>(json),
        "upgrade" => through::<settings::Upgrade>(json),
        "user" => through::<settings::User>(json),
        "user-remove" => through::<settings::RemovedUser>(json),
        "users" => through::<settings::Users>(json),
        _ => panic!("unknown route {route}"),
    }
}

/// Returns whether `new` has every field of `old`, with the same value.
fn contains(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(key, old)| new.get(key).is_some_and(|new| contains(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| contains(new, old))
        }
        _ => new == old,
    }
}

#[test]
fn current_responses_serialize_to_the_same_text() {
    for (route, name, json) in responses() {
        assert_eq!(round_trip(&route, &json).to_string(), json.to_string(), "{name}");
    }
}

#[test]
fn unknown_enum_values_are_kept() {
    let mut overview = response("overview.changing.json");
    overview["nodes"][1]["says"]["memory"]["pressure"] = "new value".into();
    overview["nodes"][1]["state"] = "new state".into();
    assert_eq!(round_trip("overview", &overview).to_string(), overview.to_string());
}

#[test]
fn errors_in_the_overview_keep_their_shape() {
    let mut overview = response("overview.staged.json");
    overview["change"]["plan"] = json!({ "error": "too few nodes" });
    assert_eq!(round_trip("overview", &overview).to_string(), overview.to_string());
    overview["change"] = json!({ "error": "timed out", "problems": [], "held_up_by": [] });
    assert_eq!(round_trip("overview", &overview).to_string(), overview.to_string());
}

#[test]
fn unknown_fields_are_ignored_on_every_route() {
    fn add_field(json: &mut Value) {
        match json {
            Value::Object(object) => {
                object.values_mut().for_each(add_field);
                object.insert("new_field".to_owned(), 7.into());
            }
            Value::Array(array) => array.iter_mut().for_each(add_field),
            _ => {}
        }
    }
    for (route, name, json) in responses() {
        let mut newer = json.clone();
        add_field(&mut newer);
        assert!(contains(&round_trip(&route, &newer), &json), "{name}");
    }
}

#[test]
fn restore_reports_names_and_removals_keep_their_shape() {
    let refused = json!({
        "type": "urn:gramme:problem:bad_request", "title": "Bad Request", "status": 400, "detail": "damaged",
        "retryable": false, "outcome": "not_applied",
    });
    let unavailable = json!({
        "type": "urn:gramme:problem:unavailable", "title": "Service Unavailable", "status": 503, "detail": "no quorum",
        "retryable": true, "outcome": "unknown", "acks": 1, "homes": 1, "fallbacks": 0, "needed": 2, "unproven": 1,
        "explain": ["n2 is down"],
    });
    let failed = json!([
        { "bucket": "carts", "key": "u1", "problem": refused },
        { "bucket": "carts", "key_base64": "/w==", "problem": unavailable },
    ]);
    for (route, json) in [
        ("restore", json!({ "stored": 3, "changed": 1, "kept": 0, "failures": 2, "failed": failed })),
        (
            "restore",
            json!({ "stored": 3, "changed": 0, "kept": 0, "failures": 0, "failed": [], "kept_keys": [] }),
        ),
        ("bucket-names", json!({ "buckets": ["carts"] })),
        ("bucket-remove", json!({ "deleted": 7, "next": "3-61" })),
        ("bucket-remove", json!({ "deleted": 0, "next": null })),
        ("user-remove", json!({ "user": "shop", "removed": true })),
    ] {
        assert_eq!(round_trip(route, &json).to_string(), json.to_string());
    }
}

#[test]
fn requests_leave_out_what_is_not_set() {
    let add: UserChange =
        UserChange { add: true, grant: vec!["admin".to_owned()], token: true, ..UserChange::default() };
    let leave = RingChange::Leave { node: "n3".to_owned(), lost: Some(false) };
    for (body, text) in [
        (json!(RingChange::join("n4")), r#"{"change":"join","node":"n4"}"#),
        (json!(RingChange::leave("n3")), r#"{"change":"leave","node":"n3"}"#),
        (json!(leave), r#"{"change":"leave","node":"n3","lost":false}"#),
        (json!(BucketChange::lww()), r#"{"mode":"lww"}"#),
        (json!(add), r#"{"add":true,"grant":["admin"],"token":true}"#),
    ] {
        assert_eq!(body.to_string(), text);
    }
}
