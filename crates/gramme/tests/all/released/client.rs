//! A Rust program that was written against the client of release 83b03a0. Half of the test is that it still compiles.

use crate::local::{LONG_TIMEOUT, Local};
use gramme_client::{
    Client, ContextToken, Entry, Error, Expected, Got, Kind, List, Listing, Options, Read, Records, Sibling,
    Siblings, Value, Via, Write, Written,
};
use serde_json::json;

async fn shop(node: String) -> Result<(), Error> {
    let db = Client::connect(&[node.as_str()], Options { token: None, spread: false }).await?;
    assert_eq!(db.nodes(), [node.as_str()]);
    assert!(matches!(db.get("carts", b"u42").await?, Got::Missing));
    let Written { context, via } = db.put("carts", b"u42", "pen").await?;
    let Via { node: _, retried: false, etag: Some(etag), acks: Some(_), request: Some(_), explain } = via
    else {
        panic!("{via:?}");
    };
    assert!(explain.is_empty());

    let read = Read { consistency: Some(LONG_TIMEOUT.into()), min: Some(context), explain: true };
    let (Got::One(Value { bytes, content_type, meta, context }), _) =
        db.get_with("carts", b"u42", &read).await?
    else {
        panic!("one value was put");
    };
    assert_eq!((&bytes[..], &*content_type, meta.len()), (&b"pen"[..], "application/octet-stream", 0));
    let write = Write {
        context: Some(ContextToken::new(context.as_str())),
        content_type: Some("text/plain".into()),
        ttl_seconds: Some(3600),
        consistency: Some(LONG_TIMEOUT.into()),
        expect: Some(Expected::Tag(etag)),
        buffered: Some(false),
        explain: false,
        request: None,
    };
    db.put_with("carts", b"u42", "ink", &write).await?;
    let late = db.put_with("carts", b"u42", "no", &write).await.unwrap_err();
    assert_eq!((late.kind(), late.status(), late.is_retryable()), (Kind::Refused, Some(412), false));

    db.put("carts", b"u42", "pen").await?;
    let Got::Siblings(Siblings { context: _, siblings }) = db.get("carts", b"u42").await? else {
        panic!("two values were put");
    };
    let Sibling { id: _, bytes: Some(_), content_type: _, meta: _, time: _, node: _ } = &siblings[0] else {
        panic!("{siblings:?}");
    };
    assert_eq!(db.siblings("carts", b"u42", &Read::default()).await?.unwrap().siblings.len(), 2);
    db.update("carts", b"u42", |siblings| format!("{} seen", siblings.len()).into()).await?;

    let listing = Listing { prefix: "u".into(), after: None, values: true };
    let mut list: List = db.list("carts", listing)?;
    let Some(Entry { key, siblings: 1, values, context: Some(_), line: _ }) = list.next().await? else {
        panic!("one key was put");
    };
    assert_eq!((&key[..], values[0].bytes.as_deref()), (&b"u42"[..], Some(&b"2 seen"[..])));
    assert!(list.next().await?.is_none());
    assert_eq!(list.resumed(), 0);

    assert!(db.delete("carts", b"u42", &Write::default()).await?.is_some());
    assert!(db.delete("carts", b"u42", &Write::default()).await?.is_none());
    assert!(matches!(db.get("carts", b"u42").await?, Got::Deleted(_)));

    assert_eq!(db.set_bucket("carts", &json!({ "ttl": 60 })).await?["ttl"], 60);
    assert_eq!(db.bucket("carts").await?["ttl"], 60);
    assert!(db.buckets().await?.to_string().contains("carts"));
    let partition = db.ring("carts", b"u42").await?["partition"].as_u64().unwrap() as u16;
    let Records { rows, next: None, seen: Some(_) } = db.records(partition, None).await? else {
        panic!("a partition of one key has one page");
    };
    assert!(db.restore(rows, false).await?["failures"].is_u64());
    operate(&db, &node).await
}

/// The calls that an operations tool makes.
async fn operate(db: &Client, node: &str) -> Result<(), Error> {
    let status = db.status().await?;
    assert_eq!(db.status_of(node).await?["cluster"], status["cluster"]);
    assert!(db.overview().await?["verdict"].is_object());
    assert!(db.layout().await?["reads"].is_object() && db.layout_of(node).await?["reads"].is_object());
    assert!(db.history().await?["layouts"].is_array());
    for responses in [
        db.statuses().await,
        db.loads().await,
        db.repairs().await,
        db.repair_now().await,
        db.repair_verify(None).await,
        db.layouts().await,
        db.transfers().await,
        db.pause_transfers(false).await?,
    ] {
        assert!(responses.len() == 1 && responses[0].1.is_ok(), "{responses:?}");
    }
    let name = &status["node"]["name"];
    db.stage(&json!({ "change": "weight", "node": name, "weight": 2 })).await?;
    let plan = db.plan().await?;
    db.unstage().await?;
    let stale = db.commit(plan["hash"].as_str().unwrap(), false).await.unwrap_err();
    assert_eq!(stale.status(), Some(409));
    assert!(db.abort().await.is_err(), "nothing is under way");
    Ok(())
}

#[test]
fn a_program_that_uses_the_rust_client_works_as_before() {
    let cluster = Local::start(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(shop(cluster.url(0))).unwrap();
}
