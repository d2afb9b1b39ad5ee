//! The advice that the key commands give: how to create a key, which keys have several values, and when a value is taken literally.

use crate::local::{Local, output_text};

#[test]
fn a_new_key_is_made_in_a_bucket_that_wants_contexts_by_following_what_it_says() {
    let cluster = Local::start(1);
    cluster.ok(0, &["bucket", "set", "strict", "require_context=true"], b"");
    let refused = output_text(&cluster.run(0, &["put", "strict", "a", "1"], b""));
    assert!(refused.contains("put with --replace, which"), "{refused}");
    cluster.ok(0, &["put", "strict", "a", "1", "--replace"], b"");
    cluster.ok(0, &["put", "strict", "a", "2", "--replace"], b"");
    cluster.ok(0, &["put", "strict", "b", "1", "--if-absent"], b"");
    assert_eq!(cluster.ok(0, &["get", "strict", "a"], b""), "2");

    // An import can create keys too, including ones with several values.
    cluster.ok(0, &["put", "carts", "u42", "pen"], b"");
    cluster.ok(0, &["put", "carts", "u42", "ink"], b"");
    cluster.ok(0, &["put", "carts", "u43", "cup"], b"");
    let entries = cluster.ok(0, &["export", "carts", "--format", "entries"], b"");
    let import = ["import", "-", "--format", "entries", "--bucket", "strict"];
    cluster.ok(0, &import, entries.as_bytes());
    assert_eq!(cluster.ok(0, &["get", "strict", "u43"], b""), "cup");
    let both = cluster.ok(0, &["get", "strict", "u42", "--siblings"], b"");
    assert!(both.contains("pen") && both.contains("ink") && both.matches("\"id\"").count() == 2, "{both}");
}

#[test]
fn keys_with_several_values_are_named_with_a_command_that_works_as_it_stands() {
    let cluster = Local::start(1);
    for key in ["a key", "plain", "a key", "other"] {
        cluster.ok(0, &["put", "carts", key, "x"], b"");
    }
    let listed = cluster.run(0, &["ls", "carts"], b"");
    let stderr = String::from_utf8(listed.stderr).unwrap();
    assert_eq!(stderr, "1 key has several values: see them with `gramme get --siblings carts 'a key'`\n");
    assert!(cluster.ok(0, &["get", "--siblings", "carts", "a key"], b"").contains("\"text\": \"x\""));
    assert_eq!(cluster.ok(0, &["ls", "carts", "--conflicts"], b""), "a key\n");
    cluster.ok(0, &["put", "carts", "plain", "y"], b"");
    let output = output_text(&cluster.run(0, &["ls", "carts"], b""));
    assert!(
        output.contains("2 keys have several values") && output.contains("`gramme ls carts --conflicts`")
    );

    assert_eq!(cluster.ok(0, &["ls"], b""), "carts\n", "without a bucket it lists the buckets");
    assert_eq!(cluster.ok(0, &["ls", "--json"], b""), "{\"bucket\":\"carts\"}\n");
}

#[test]
fn a_value_that_other_tools_take_for_a_file_is_stored_as_it_is_and_a_remark_says_so() {
    let cluster = Local::start(1);
    let file = cluster.dir.path().join("cart.json");
    std::fs::write(&file, "{}").unwrap();
    let named = format!("@{}", file.display());
    for (value, remark) in [("-", "leave it out to read the value from stdin"), (&named, "to store the file")]
    {
        let put = cluster.run(0, &["put", "b", "k", value, "--replace"], b"stdin");
        assert!(put.status.success() && output_text(&put).contains(remark), "{}", output_text(&put));
        assert_eq!(cluster.ok(0, &["get", "b", "k"], b""), value);
    }
    assert_eq!(output_text(&cluster.run(0, &["put", "b", "mail", "@ann"], b"")), "exit status: 0, \n");
}

/// Regression test: `gramme ring` took the bucket for the key if a flag or `--` followed it.
#[test]
fn ring_takes_a_key_as_get_does() {
    let cluster = Local::start(1);
    for (words, name) in
        [("b -- -k", "b/-k"), ("b --percent %41", "b/A"), ("b -5", "b/-5"), ("-- -k", "default/-k")]
    {
        let words: Vec<&str> = ["ring"].into_iter().chain(words.split(' ')).collect();
        assert!(cluster.ok(0, &words, b"").starts_with(&format!("{name} is in partition")), "{words:?}");
    }
}
