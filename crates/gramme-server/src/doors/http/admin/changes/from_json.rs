//! Parses the bodies of ring change requests. A field that does not apply to the change is rejected, never ignored.

use crate::doors::http::problem::{Problem, unknown};
use gramme_api::requests::{RegionAction, RingChange};
use gramme_core::limits::N_MAX;
use gramme_node::request::{AdminRequest, ChangeRequest, RegionChange, Request};
use serde_json::{Map, Value};

/// Parses the body of a change, such as `{"change": "join", "node": "n4"}`.
pub(super) fn change(object: Map<String, Value>) -> Result<ChangeRequest, Problem> {
    Ok(match ring_change(object)? {
        RingChange::Join { node, weight, zone } => ChangeRequest::Join { node, weight, zone },
        RingChange::Leave { node, lost } => ChangeRequest::Leave { node, lost: lost.unwrap_or_default() },
        RingChange::Replace { node, new, force } => ChangeRequest::Replace { old: node, new, force },
        RingChange::Weight { node, weight } => ChangeRequest::Weight { node, weight },
        RingChange::Zone { node, zone } => ChangeRequest::Zone { node, zone },
        RingChange::Copies { n } => ChangeRequest::Copies { n },
        RingChange::Region { region, action, lost } => {
            let change = match action {
                RegionAction::Remove => RegionChange::Remove { lost },
                _ if lost => {
                    return Err(Problem::bad_request(
                        "lost is only for the action remove: leave it out".to_owned(),
                    ));
                }
                RegionAction::Add => RegionChange::Add,
                RegionAction::Park => RegionChange::Park,
                RegionAction::Return => RegionChange::Return,
            };
            ChangeRequest::Region { region, change }
        }
    })
}

fn ring_change(object: Map<String, Value>) -> Result<RingChange, Problem> {
    let mut fields = Fields(object);
    let change = fields.string("change")?.unwrap_or_default();
    let Some((_, known)) = CHANGES.iter().find(|(name, _)| *name == change) else {
        return Err(unknown("change", &change, &CHANGES.map(|(name, _)| name)));
    };
    fields.reject_unknown(&format!("a {change}"), known)?;
    Ok(match &*change {
        "join" => RingChange::Join {
            node: fields.required(&change, "node")?,
            weight: fields.weight()?,
            zone: fields.string("zone")?,
        },
        "leave" => RingChange::Leave {
            node: fields.required(&change, "node")?,
            lost: fields.flag("lost")?.then_some(true),
        },
        "replace" => RingChange::Replace {
            node: fields.required(&change, "node")?,
            new: fields.required(&change, "new")?,
            force: fields.flag("force")?,
        },
        "weight" => RingChange::Weight {
            node: fields.required(&change, "node")?,
            weight: fields.weight()?.ok_or_else(|| missing(&change, "weight"))?,
        },
        "copies" => RingChange::Copies { n: fields.copies()? },
        "region" => RingChange::Region {
            region: fields.required("change of a region", "region")?,
            action: fields.region_action()?,
            lost: fields.flag("lost")?,
        },
        _ => RingChange::Zone {
            node: fields.required(&change, "node")?,
            zone: fields.required(&change, "zone")?,
        },
    })
}

/// Parses the body of a commit, such as `{"hash": "..."}`.
pub(super) fn commit(object: Map<String, Value>) -> Result<Request, Problem> {
    let mut fields = Fields(object);
    fields.reject_unknown("a commit", &["hash", "force"])?;
    let text = fields.required("commit", "hash")?;
    let hash = text.parse().map_err(|_| {
        Problem::bad_request(format!(
            "hash is {text:?}: use the 32 hexadecimal digits that /v1/cluster/plan gives"
        ))
    })?;
    Ok(if fields.flag("force")? {
        AdminRequest::ForceCommit(hash).into()
    } else {
        AdminRequest::Commit(hash).into()
    })
}

/// The fields of an object. Each is removed when it is read.
struct Fields(Map<String, Value>);

impl Fields {
    fn reject_unknown(&self, kind: &str, known: &[&str]) -> Result<(), Problem> {
        match self.0.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => Err(unknown(&format!("field of {kind}"), name, known)),
            None => Ok(()),
        }
    }

    fn required(&mut self, kind: &str, name: &str) -> Result<String, Problem> {
        self.string(name)?.filter(|word| !word.is_empty()).ok_or_else(|| missing(kind, name))
    }

    /// Returns a text field. Here and below, `null` means the same as a missing field.
    fn string(&mut self, name: &str) -> Result<Option<String>, Problem> {
        match self.0.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(word)) => Ok(Some(word)),
            Some(other) => Err(Problem::bad_request(format!("{name} is {other}: use a text"))),
        }
    }

    fn flag(&mut self, name: &str) -> Result<bool, Problem> {
        match self.0.remove(name) {
            None | Some(Value::Null) => Ok(false),
            Some(Value::Bool(flag)) => Ok(flag),
            Some(other) => Err(Problem::bad_request(format!("{name} is {other}: use true or false"))),
        }
    }

    fn weight(&mut self) -> Result<Option<u32>, Problem> {
        let value = self.0.remove("weight").unwrap_or_default();
        let weight =
            value.as_u64().and_then(|weight| u32::try_from(weight).ok()).filter(|weight| *weight > 0);
        if weight.is_none() && !value.is_null() {
            return Err(Problem::bad_request(format!("weight is {value}: use a whole number from 1")));
        }
        Ok(weight)
    }

    fn region_action(&mut self) -> Result<RegionAction, Problem> {
        let given = self.required("change of a region", "action")?;
        let found = REGION_ACTIONS.into_iter().find(|(name, _)| *name == given);
        found
            .map(|(_, action)| action)
            .ok_or_else(|| unknown("action", &given, &REGION_ACTIONS.map(|(name, _)| name)))
    }

    fn copies(&mut self) -> Result<usize, Problem> {
        let value = self.0.remove("n").ok_or_else(|| missing("change of copies", "n"))?;
        let n = (1..=N_MAX).find(|&n| value.as_u64() == Some(n as u64));
        n.ok_or_else(|| Problem::bad_request(format!("n is {value}: use a whole number from 1 to {N_MAX}")))
    }
}

fn missing(kind: &str, name: &str) -> Problem {
    Problem::bad_request(format!("a {kind} needs the field {name}"))
}

/// The kinds of changes, and the fields that each takes.
const CHANGES: [(&str, &[&str]); 7] = [
    ("join", &["change", "node", "weight", "zone"]),
    ("leave", &["change", "node", "lost"]),
    ("replace", &["change", "node", "new", "force"]),
    ("weight", &["change", "node", "weight"]),
    ("zone", &["change", "node", "zone"]),
    ("copies", &["change", "n"]),
    ("region", &["change", "region", "action", "lost"]),
];
const REGION_ACTIONS: [(&str, RegionAction); 4] = [
    ("add", RegionAction::Add),
    ("park", RegionAction::Park),
    ("return", RegionAction::Return),
    ("remove", RegionAction::Remove),
];
pub(super) const CHANGE_EXAMPLE: &str = "{\"change\": \"join\", \"node\": \"n4\"}";
pub(super) const COMMIT_EXAMPLE: &str = "{\"hash\": \"00c0ffee00c0ffee00c0ffee00c0ffee\"}";

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::*;
    use crate::damaged::samples;
    use gramme_api::requests::Commit;
    use gramme_core::LayoutHash;
    use serde_json::json;

    fn object(json: Value) -> Map<String, Value> {
        json.as_object().unwrap().clone()
    }

    fn refusal<T>(result: Result<T, Problem>) -> String {
        result.err().unwrap().json()["detail"].as_str().unwrap().to_owned()
    }

    #[test]
    fn each_change_is_read_with_the_fields_that_it_takes() {
        let node = || "n4".to_owned();
        let cases = [
            (
                json!({"change": "join", "node": "n4"}),
                ChangeRequest::Join { node: node(), weight: None, zone: None },
            ),
            (
                json!({"change": "join", "node": "n4", "weight": 2, "zone": "b"}),
                ChangeRequest::Join { node: node(), weight: Some(2), zone: Some("b".to_owned()) },
            ),
            (json!({"change": "copies", "n": 5}), ChangeRequest::Copies { n: 5 }),
            (
                json!({"change": "region", "region": "eu", "action": "return"}),
                ChangeRequest::Region { region: "eu".to_owned(), change: RegionChange::Return },
            ),
            (
                json!({"change": "region", "region": "eu", "action": "remove", "lost": true}),
                ChangeRequest::Region {
                    region: "eu".to_owned(),
                    change: RegionChange::Remove { lost: true },
                },
            ),
            (json!({"change": "leave", "node": "n4"}), ChangeRequest::Leave { node: node(), lost: false }),
            (
                json!({"change": "leave", "node": "n4", "lost": true}),
                ChangeRequest::Leave { node: node(), lost: true },
            ),
            (
                json!({"change": "replace", "node": "n1", "new": "n4", "force": true}),
                ChangeRequest::Replace { old: "n1".to_owned(), new: node(), force: true },
            ),
            (
                json!({"change": "weight", "node": "n4", "weight": 3}),
                ChangeRequest::Weight { node: node(), weight: 3 },
            ),
            (
                json!({"change": "zone", "node": "n4", "zone": "b"}),
                ChangeRequest::Zone { node: node(), zone: "b".to_owned() },
            ),
        ];
        for (body, wanted) in cases {
            assert_eq!(json!(ring_change(object(body.clone())).unwrap()), body);
            assert_eq!(change(object(body)).unwrap(), wanted);
        }
    }

    #[test]
    fn a_change_that_says_too_little_or_too_much_is_refused_with_what_was_meant() {
        for (body, detail) in [
            (json!({"change": "jion", "node": "n4"}), "unknown change \"jion\": did you mean join?"),
            (json!({"change": "region", "region": "eu"}), "a change of a region needs the field action"),
            (
                json!({"change": "region", "region": "eu", "action": "prak"}),
                "unknown action \"prak\": did you mean park?",
            ),
            (
                json!({"change": "region", "region": "eu", "action": "park", "lost": true}),
                "lost is only for the action remove: leave it out",
            ),
            (
                json!({}),
                "unknown change \"\": valid names are join, leave, replace, weight, zone, copies, region",
            ),
            (json!({"change": "join"}), "a join needs the field node"),
            (json!({"change": "weight", "node": "n4"}), "a weight needs the field weight"),
            (
                json!({"change": "weight", "node": "n4", "weight": 0}),
                "weight is 0: use a whole number from 1",
            ),
            (json!({"change": "leave", "node": 4}), "node is 4: use a text"),
            (json!({"change": "leave", "node": "n4", "lost": 1}), "lost is 1: use true or false"),
            (
                json!({"change": "leave", "node": "n4", "lots": true}),
                "unknown field of a leave \"lots\": did you mean lost?",
            ),
        ] {
            assert_eq!(refusal(change(object(body))), detail);
        }
    }

    #[test]
    fn damaged_bodies_are_refused_with_a_sentence_or_read() {
        let valid = [
            CHANGE_EXAMPLE,
            COMMIT_EXAMPLE,
            "{\"change\": \"replace\", \"node\": \"n1\", \"new\": \"n4\", \"force\": true}",
        ];
        let words: [&[u8]; 10] = [
            b"null",
            b"{",
            b"[",
            b"[[[[[[[[",
            b"1e999",
            b"\"",
            b"\\u0000",
            b"\\ud800",
            b"4294967296",
            b"\"weight\":",
        ];
        samples(&valid.map(|body| body.as_bytes().to_vec()), &words).damage(|input| {
            let Ok(Value::Object(object)) = serde_json::from_slice(input) else { return false };
            let (changed, committed) = (change(object.clone()).map(drop), commit(object).map(drop));
            let is_read = changed.is_ok() || committed.is_ok();
            assert!(
                [changed, committed].into_iter().filter(Result::is_err).all(|body| !refusal(body).is_empty())
            );
            is_read
        });
    }

    #[test]
    fn a_commit_names_a_whole_hash() {
        let digits = "00c0ffee00c0ffee00c0ffee00c0ffee";
        let hash = LayoutHash(0x00c0_ffee_00c0_ffee_00c0_ffee_00c0_ffee);
        assert!(
            matches!(commit(object(json!({"hash": digits}))), Ok(Request::Admin(AdminRequest::Commit(named))) if named == hash)
        );
        let forced = commit(object(json!(Commit { hash: digits.to_owned(), force: true })));
        assert!(matches!(forced, Ok(Request::Admin(AdminRequest::ForceCommit(named))) if named == hash));
        for short in ["00c0ffee", "+0c0ffee00c0ffee00c0ffee00c0ffee", ""] {
            assert!(commit(object(json!({"hash": short}))).is_err(), "{short}");
        }
    }
}
