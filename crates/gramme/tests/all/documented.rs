//! Documented commands, flags and calls that the tests of no feature use.

use crate::local::{Local, gramme, output_text};
use gramme_client::{Client, Options};

#[test]
fn commands_have_their_exit_codes_and_output() {
    let cluster = Local::start(1);
    for (line, code, part) in [
        ("put carts u42 pen --replace --ttl 3600 --content-type text/plain --consistency w=one", 0, ""),
        ("put carts u42 no --if-absent", 1, ""),
        ("get carts u42 --consistency r=one", 0, "pen"),
        ("ls carts --prefix u --limit 1", 0, "u42"),
        ("status --load", 0, ""),
        ("repair now --wait 600", 0, "NODE"),
        ("repair status --json", 0, "{"),
        ("transfers --json", 0, "\"name\""),
        ("cluster weight node-0 2", 0, ""),
        ("cluster plan --json", 0, "\"hash\""),
        ("cluster clear", 0, ""),
        ("version --json", 0, "\"version\""),
        ("completions bash", 0, "gramme"),
    ] {
        let output = cluster.run(0, &Vec::from_iter(line.split(' ')), b"");
        assert_eq!(output.status.code(), Some(code), "{line}: {}", output_text(&output));
        assert!(String::from_utf8_lossy(&output.stdout).contains(part), "{line}: {}", output_text(&output));
    }
}

#[test]
fn commands_have_their_flags() {
    for (command, flags) in [
        ("get", "--sibling --min --explain"),
        ("put", "--buffered --explain --if-present --if-match"),
        ("del", "--explain"),
        ("import", "--concurrency"),
        ("backup create", "--full"),
        ("cluster join", "--weight --zone"),
        ("cluster zone", "--json"),
        ("cluster abort", "--json"),
        ("server", "--data-dir"),
        ("dev pause", "--dir"),
        ("dev resume", "--dir"),
        ("chaos", "--writes --seed --keep-tombstones"),
    ] {
        let help = output_text(&gramme(&Vec::from_iter(command.split(' '))).arg("--help").output().unwrap());
        let words: Vec<&str> = help.split(|c: char| c != '-' && !c.is_alphanumeric()).collect();
        assert!(flags.split(' ').all(|flag| words.contains(&flag)), "{command} lacks one of {flags}: {help}");
    }
}

#[test]
fn the_rust_client_has_the_calls_of_an_operations_tool() {
    let cluster = Local::start(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let db = Client::connect(&[cluster.url(0)], Options::default()).await.unwrap();
        let status = db.status_of(&cluster.url(0)).await.unwrap();
        db.put("carts", b"u42", "pen").await.unwrap();
        let partition = db.ring("carts", b"u42").await.unwrap()["partition"].as_u64().unwrap();
        let records = db.records(partition as u16, None).await.unwrap();
        assert_eq!(db.restore(records.rows, false).await.unwrap()["failures"], 0);

        let change = serde_json::json!({ "change": "weight", "node": status["node"]["name"], "weight": 2 });
        db.stage(&change).await.unwrap();
        let plan = db.plan().await.unwrap();
        db.unstage().await.unwrap();
        let stale = db.commit(plan["hash"].as_str().unwrap(), false).await.unwrap_err();
        assert_eq!(stale.status(), Some(409));
        assert!(db.abort().await.is_err(), "nothing is in progress");
    });
}
