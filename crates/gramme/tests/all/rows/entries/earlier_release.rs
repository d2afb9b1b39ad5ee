//! Release 5ab0ddf3 exported collections as JSON text without a type.

use super::{connect, import};
use crate::local::{Local, output_text};

/// An export by 5ab0ddf3 of five strings, the hash `cart` and the sorted set `board`.
const FILE: &str = include_str!("../../../golden/entries-5ab0ddf3.jsonl");

#[test]
fn its_files_import_and_do_not_turn_live_collections_into_strings() {
    let cluster = Local::start(1);
    let mut redis = connect(&cluster, 0, 0);
    assert_eq!(redis.call("HSET cart ink 1"), ":1");
    let output = import(&cluster, "default", FILE);
    let printed = output_text(&output);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(
        printed.contains("6 rows stored") && printed.contains("(cart): the key holds a hash"),
        "{printed}"
    );
    assert!(printed.contains("JSON without a type is imported as a string"), "{printed}");
    assert_eq!(redis.call("HGETALL cart"), "[ink 1]");
    assert_eq!(redis.call("INCR hits"), ":6");
    assert_eq!(redis.call("PEXPIRETIME session"), ":4102444800123");
    assert_eq!(redis.call_words(&[b"GET".to_vec(), b"key\xff".to_vec()]), r"\xfe\x01");

    assert_eq!(redis.call("DEL cart"), ":1");
    assert!(import(&cluster, "default", FILE).status.success());
    assert_eq!(cluster.ok(0, &["get", "default", "cart"], b""), r#"{"pen":"2"}"#);
}
