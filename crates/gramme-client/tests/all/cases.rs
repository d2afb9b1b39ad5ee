//! Runs the cases in `clients/cases`, which keep the clients of all languages consistent. The README there describes the format.

use crate::mock::{Node, RecordedRequest, Reply, dead_addresses};
use gramme_client::{Bucket, Client, Error, Outcome, RequestId, Write};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

type Urls = BTreeMap<String, String>;
/// For each node name, the replies that are held until that node gets a request.
type Waiting = Arc<Mutex<BTreeMap<String, Vec<Sender<()>>>>>;

#[tokio::test]
async fn this_client_does_what_those_of_other_languages_do() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../clients/cases");
    let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "json")).collect();
    files.sort();
    let (mut ran, mut wrong) = (0, Vec::new());
    for file in files {
        let case: Json = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        ran += 1;
        let name = file.file_stem().unwrap().display().to_string();
        wrong.extend(run(&case).await.into_iter().map(|what| format!("{name}: {what}")));
    }
    assert!(wrong.is_empty() && ran > 30, "of {ran} cases:\n{}", wrong.join("\n"));
}

fn list(json: &Json) -> impl Iterator<Item = &Json> {
    json.as_array().into_iter().flatten()
}

/// Runs a case, and returns what differs from it.
async fn run(case: &Json) -> Vec<String> {
    let (ring, waiting) = (Arc::new(OnceLock::new()), Waiting::default());
    let mut down = dead_addresses().into_iter();
    let (mut nodes, mut urls) = (BTreeMap::new(), Urls::new());
    for (name, script) in case["nodes"].as_object().unwrap() {
        if script == "down" {
            urls.insert(name.clone(), down.next().unwrap());
            continue;
        }
        let replies = list(script).map(|spec| reply(name, spec, &waiting)).collect::<Vec<_>>();
        let (ring, waiting, settings, id) =
            (ring.clone(), waiting.clone(), case["settings"].clone(), name.clone());
        let node = Node::with_interceptor(
            Arc::new(move |request| intercept(request, &id, &ring, &settings, &waiting)),
            replies,
        );
        urls.insert(name.clone(), node.url.clone());
        nodes.insert(name.clone(), node);
    }
    ring.set(ring_of(case, &urls)).unwrap();

    let mut caller = Caller::new(case, urls);
    for call in list(&case["calls"]) {
        caller.make(call).await;
    }
    let mut names = BTreeMap::new();
    for (node, expected) in case["requests"].as_object().unwrap_or(&Map::new()) {
        let actual = nodes[node].requests();
        if actual.len() != expected.as_array().unwrap().len() {
            let lines: Vec<_> =
                actual.iter().map(|request| format!("{} {}", request.method, request.path)).collect();
            caller.mismatches.push(format!("{node} got {lines:?}"));
        }
        for (spec, actual) in list(expected).zip(&actual) {
            caller
                .mismatches
                .extend(differences(spec, actual, &mut names).map(|what| format!("at {node}, {what}")));
        }
    }
    caller.mismatches
}

/// Returns the case's ring, with the real addresses.
fn ring_of(case: &Json, urls: &Urls) -> Option<Json> {
    let members = case["ring"]["members"].as_object()?;
    let index = |name: &Json| members.keys().position(|known| name == known).unwrap();
    let homes: Vec<Vec<usize>> =
        list(&case["ring"]["homes"]).map(|homes| list(homes).map(index).collect()).collect();
    let members = members.iter().map(|(id, at)| {
        let url = &urls[at.as_str().unwrap()];
        json!({ "id": id, "http": url.trim_start_matches("http://"), "resp": null })
    });
    Some(
        json!({ "version": 1, "partitions": homes.len(), "members": members.collect::<Vec<_>>(), "homes": homes }),
    )
}

/// Serves requests for the ring and for the bucket's settings.
fn intercept(
    request: &RecordedRequest,
    id: &str,
    ring: &OnceLock<Option<Json>>,
    settings: &Json,
    waiting: &Waiting,
) -> Option<Reply> {
    let respond = |status, body: &Json| {
        Some(Reply::Respond(status, vec![("gramme-node", id.to_string())], body.to_string()))
    };
    match &*request.path {
        "/v1/cluster/ring" => match ring.get().unwrap() {
            Some(ring) => respond(200, ring),
            None => respond(403, &json!({ "detail": "the user lacks the permission metrics" })),
        },
        "/v1/buckets/b" => {
            let mut all = json!({ "mode": "siblings", "require_context": false });
            all.as_object_mut().unwrap().extend(settings.as_object().cloned().unwrap_or_default());
            respond(200, &all)
        }
        _ => {
            let waiting = waiting.lock().unwrap().remove(id).unwrap_or_default();
            waiting.into_iter().for_each(|waiting| waiting.send(()).unwrap());
            None
        }
    }
}

/// Expands a case's shorthand for a response.
fn reply(id: &str, spec: &Json, waiting: &Waiting) -> Reply {
    if spec == "hang up" {
        return Reply::HangUp;
    }
    if spec == "silence" {
        return Reply::Silence;
    }
    let mut headers = json!({ "gramme-node": id, "content-type": "application/json" });
    let mut put = |name: &str, value: Json| headers[name.to_lowercase()] = value;
    let mut body = match &spec["body"] {
        Json::Null => String::new(),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    if let Some(context) = spec["context"].as_str() {
        put("gramme-context", context.into());
        put("etag", format!("\"{context}\"").into());
    }
    if let Some(value) = spec.get("value") {
        body = value.to_string();
    }
    if spec["values"].is_array() {
        let siblings = list(&spec["values"]).enumerate();
        let siblings =
            siblings.map(|(at, value)| json!({ "id": format!("{at}.1"), "text": value.to_string() }));
        body = json!({ "context": spec["context"], "siblings": siblings.collect::<Vec<_>>() }).to_string();
    }
    spec["headers"].as_object().into_iter().flatten().for_each(|(name, value)| put(name, value.clone()));
    if spec["breaks"] == true {
        return Reply::Truncated(body);
    }
    let headers = headers.as_object().unwrap().iter();
    // The few names of a test live as long as it does.
    let headers =
        headers.filter_map(|(name, value)| Some((&*name.clone().leak(), value.as_str()?.to_string())));
    let reply = Reply::Respond(spec["status"].as_u64().unwrap_or(200) as u16, headers.collect(), body);
    match spec["after"].as_str() {
        None => reply,
        Some(other) => {
            let (release, delayed) = Reply::delayed(reply);
            waiting.lock().unwrap().entry(other.to_string()).or_default().push(release);
            delayed
        }
    }
}

/// Returns how a request differs from what the case expects. `names` holds the values of placeholders such as `$id`.
fn differences(
    spec: &Json,
    request: &RecordedRequest,
    names: &mut BTreeMap<String, String>,
) -> impl Iterator<Item = String> {
    let mut all = vec![(spec["request"].clone(), json!(format!("{} {}", request.method, request.path)))];
    for (name, value) in spec["headers"].as_object().into_iter().flatten() {
        let actual = request.header(&name.to_lowercase());
        let expected = match (value.as_str().filter(|text| text.starts_with('$')), actual) {
            (Some(name), Some(actual)) => {
                json!(names.entry(name.to_string()).or_insert_with(|| actual.to_string()))
            }
            _ => value.clone(),
        };
        all.push((expected, json!(actual)));
    }
    if let Some(value) = spec.get("value") {
        all.push((value.clone(), serde_json::from_slice(&request.body).unwrap_or_default()));
    }
    if let Some(size) = spec.get("size") {
        all.push((size.clone(), json!(request.body.len())));
    }
    let differ = all.into_iter().filter(|(expected, actual)| expected != actual);
    differ.map(|(expected, actual)| format!("{expected} should have come, and not {actual}"))
}

/// Makes the calls of a case.
struct Caller {
    urls: Urls,
    has_merge: bool,
    db: Client,
    client: Client,
    last: Json,
    error: Option<Error>,
    mismatches: Vec<String>,
}

impl Caller {
    fn new(case: &Json, urls: Urls) -> Caller {
        let options = &case["client"];
        let named: Vec<&str> = match options["nodes"].is_array() {
            true => list(&options["nodes"]).map(|name| &*urls[name.as_str().unwrap()]).collect(),
            false => urls.values().map(|url| &**url).collect(),
        };
        let mut builder = Client::builder().direct(list(&case["calls"]).any(|call| call["call"] == "learn"));
        if let Some(token) = options["token"].as_str() {
            builder = builder.token(token);
        }
        if let Some(ms) = options["timeout_ms"].as_u64() {
            builder = builder.timeout(Duration::from_millis(ms));
        }
        let db = builder.without_asking(&named).unwrap();
        let client = if case["session"] == true { db.session("") } else { db.clone() };
        let (last, has_merge) = (Json::Null, case["merge"].is_string());
        Caller { urls, has_merge, db, client, last, error: None, mismatches: Vec::new() }
    }

    fn bucket(&self, call: &Json) -> Bucket<Json> {
        let mut bucket = Bucket::new(&self.client, "b");
        if self.has_merge {
            bucket = bucket.merge(union);
        }
        match call["ttl"].as_u64() {
            Some(ttl) => bucket.ttl(ttl),
            None => bucket,
        }
    }

    async fn make(&mut self, call: &Json) {
        // If an update's change function has not run, a program repeats the entire update. It also repeats a read by itself.
        let is_update_again = call["call"] == "again" && self.last["call"] == "update";
        let made = if is_update_again {
            json!({ "call": "update", "key": "k", "add": self.last["add"] })
        } else {
            call.clone()
        };
        let made =
            if call["call"] == "again" && self.last["call"] == "get" { self.last.clone() } else { made };
        let result = self.result(&made).await;
        self.last = made;
        match result {
            Ok(value) if call.get("fails").is_some() || value != call["returns"] => {
                self.mismatches.push(format!("{call} returned {value}"));
            }
            Ok(_) => {}
            Err(error) => {
                let fails = &call["fails"];
                let kind = format!("{:?}", error.kind()).to_lowercase();
                let mut is_expected =
                    fails.is_object() && kind == fails["kind"].as_str().unwrap().replace('_', "");
                is_expected &= fails["outcome"] == name_of(error.outcome());
                is_expected &= fails["status"].is_null() || fails["status"] == json!(error.status());
                is_expected &= list(&fails["says"]).map(|words| words.as_str().unwrap()).all(|words| {
                    error.to_string().contains(words.strip_prefix('$').map_or(words, |node| &self.urls[node]))
                });
                let versions = error.siblings().into_iter().flat_map(|several| &several.siblings);
                let versions = versions.filter_map(|one| serde_json::from_slice(one.bytes.as_ref()?).ok());
                is_expected &= list(&fails["versions"]).cloned().eq(versions.collect::<Vec<Json>>());
                if !is_expected {
                    self.mismatches.push(format!("{call} failed: {error:?}"));
                }
                self.error = Some(error);
            }
        }
    }

    async fn result(&mut self, call: &Json) -> Result<Json, Error> {
        let bucket = self.bucket(call);
        let key = call["key"].as_str().unwrap_or("k");
        let value = match call["letters"].as_u64() {
            Some(letters) => "x".repeat(letters as usize).into(),
            None => call["value"].clone(),
        };
        match call["call"].as_str().unwrap() {
            "get" => Ok(bucket.get(key).await?.into()),
            "put" => bucket.put(key, &value).await.map(|()| Json::Null),
            "replace" => bucket.replace(key, &value).await.map(|()| Json::Null),
            "put_many" => bucket.put_many([(key, value)]).await.map(|()| Json::Null),
            "replace_many" => bucket.replace_many([(key, value)]).await.map(|()| Json::Null),
            "get_many" => Ok(bucket.get_many([key]).await?.remove(0).into()),
            "get_ttl" => Ok(bucket.get_ttl(key).await?.map(|left| left.as_secs()).into()),
            "add" => {
                let request = call["name"].as_str().map(|name| RequestId(name.parse().unwrap()));
                let write = Write { request, ..Write::default() };
                Ok(self.client.add("b", key, call["by"].as_i64().unwrap(), &write).await?.into())
            }
            "delete" => Ok(bucket.delete(key).await?.into()),
            "put_if_absent" => Ok(bucket.put_if_absent(key, &value).await?.into()),
            "compare_and_set" => Ok(bucket.compare_and_set(key, &call["expected"], &value).await?.into()),
            "delete_if" => Ok(bucket.delete_if(key, &call["expected"]).await?.into()),
            "update" => {
                let (mut runs, add) = (0, &call["add"]);
                let change = |current: Option<Json>| {
                    runs += 1;
                    (!add.is_null()).then(|| union(current.unwrap_or(json!([])), json!([add])))
                };
                let updated = bucket.update_with_retries(key, change).await;
                if runs != call["runs"].as_u64().unwrap_or(1) {
                    self.mismatches.push(format!("the change ran {runs} times"));
                }
                Ok(updated?.into())
            }
            "items" => {
                let (mut all, mut items) = (Vec::new(), bucket.items("")?);
                while let Some((key, value)) = items.next().await? {
                    all.push(json!([String::from_utf8_lossy(&key), value]));
                }
                Ok(all.into())
            }
            "follow" => {
                let (mut all, mut values) = (Vec::new(), bucket.follow(key)?.every(Duration::ZERO));
                for _ in list(&call["returns"]) {
                    all.push(values.next().await?);
                }
                Ok(all.into())
            }
            "again" => self.error.as_ref().unwrap().again().await.map(|()| Json::Null),
            "resolve" => {
                let context = &self.error.as_ref().unwrap().siblings().unwrap().context;
                bucket.resolve(key, &value, context).await.map(|()| Json::Null)
            }
            "resume" => {
                self.client = self.db.session(&self.client.session_token());
                Ok(Json::Null)
            }
            "learn" => {
                self.db.learn_ring().await;
                Ok(Json::Null)
            }
            other => panic!("{other} is no call"),
        }
    }
}

fn name_of(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::NotApplied => "not_applied",
        Outcome::MaybeApplied => "maybe_applied",
        Outcome::Applied => "applied",
    }
}

/// Merges two lists into a sorted one without duplicates.
fn union(a: Json, b: Json) -> Json {
    let mut all: Vec<Json> = list(&a).chain(list(&b)).cloned().collect();
    all.sort_by_key(|value| value.to_string());
    all.dedup();
    all.into()
}
