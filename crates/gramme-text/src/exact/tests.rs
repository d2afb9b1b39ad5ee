use super::*;
use gramme_damage::Samples;

fn decode(json: &str) -> Result<Value, String> {
    ExactValue::parse(json.as_bytes())?.decode()
}

#[test]
fn malformed_values_are_refused_with_the_reason() {
    for (json, reason) in [
        (r#"{"type":"tree","elements":[]}"#, "the type \"tree\" is unknown"),
        (r#"{"type":"hash","text":"{}"}"#, "the hash has no elements"),
        (r#"{"elements":["a"],"text":""}"#, "needs the type"),
        (r#"{"type":"hash","elements":["a"]}"#, "expected an object"),
        (r#"{"type":"set","elements":[]}"#, "only a stream may be empty"),
        (r#"{"type":"set","elements":["a"],"encoding":"hex"}"#, "the encoding \"hex\" is unknown"),
        (r#"{"type":"list","elements":["!"],"encoding":"base64"}"#, "bad base64"),
        (r#"{"type":"zset","elements":{"a":null}}"#, "a score is a number"),
        (r#"{"type":"zset","elements":{"a":1e999}}"#, "a score is a number"),
        (r#"{"type":"stream","elements":[["1-1",["f"]]]}"#, "field-value pairs"),
        (r#"{"type":"stream","elements":[["2-0",["f","v"]],["1-0",["f","v"]]]}"#, "1-0 is not greater"),
        (r#"{"type":"stream","elements":[["2-0",["f","v"]]],"last_id":"1-0"}"#, "last_id is below"),
        (r#"{"type":"stream","elements":[["2-0",["f","v"]]],"entries_added":0}"#, "entries_added is below"),
        (r#"{"type":"stream","elements":[],"groups":[{"name":"g"}]}"#, "missing field `last_delivered_id`"),
        (r#"{"text":"1","meta":{"\u0000runs":""}}"#, "is not a valid metadata name"),
        (r#"{"text":"1","content_type":"a\nb"}"#, "has a line break"),
        (r#"{"text":"1","expires":"soon"}"#, "is not a timestamp"),
    ] {
        let refusal = decode(json).expect_err(json);
        assert!(refusal.contains(reason), "{json}: {refusal}");
    }
}

#[test]
fn damaged_values_are_refused_or_decoded() {
    let valid = [
        r#"{"type":"zset","elements":{"a":0.1,"b":"-inf"},"expires":"2030-01-01T00:00:00.000Z"}"#,
        r#"{"type":"stream","encoding":"base64","elements":[["1-1",["/w==","AA=="]]],"last_id":"9-0"}"#,
        r#"{"type":"stream","elements":[],"entries_added":1,"groups":[{"name":"g","last_delivered_id":"2-0",
            "consumers":[{"name":"c","seen_ms":5}],"pending":[["2-0","c",5,1]],"late":["1-0"]}]}"#,
        r#"{"type":"string","base64":"/w==","content_type_base64":"/w==","meta_base64":[["YQ==","/w=="]]}"#,
    ]
    .map(|json| json.as_bytes().to_vec());
    let words: [&[u8]; 6] = [b"null", b"[", b"{", b"\"", b"list", b"18446744073709551616"];
    Samples { words: &words, ..Samples::new(&valid) }.damage(|input| {
        ExactValue::parse(input).is_ok_and(|value| value.view().is_ok() && value.decode().is_ok())
    });
}
