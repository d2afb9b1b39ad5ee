//! Output for people on a terminal of 80 columns, and the keyboard of `gramme top`.
use crate::local::{Local, gramme};
use gramme_testing::skip;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, Stdio};

#[test]
fn reports_fit_80_columns_while_pipes_get_whole_lines() {
    let cluster = Local::start(3);
    cluster.ok(0, &["put", "carts", "u42", "pen"], b"");
    cluster.ok(0, &["cluster", "weight", "node-0", "2"], b"");
    let narrow = |line: &str| {
        let mut command = gramme(&line.split(' ').collect::<Vec<_>>());
        let output = command.env("GRAMME_NODE", cluster.url(0)).env("COLUMNS", "80").output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let fits = |text: &str| text.lines().all(|line| line.chars().count() <= 80);
    for line in [
        "status",
        "status --load",
        "doctor",
        "transfers",
        "repair status",
        "cluster plan",
        "cluster history",
        "ring carts u42",
    ] {
        let text = narrow(line);
        assert!(text.contains("node") && fits(&text), "{line}:\n{text}");
    }
    let piped = cluster.ok(0, &["status"], b"");
    assert!(piped.contains("IN FLIGHT") && !fits(&piped), "{piped}");
    assert_eq!(narrow("cluster history --json"), cluster.ok(0, &["cluster", "history", "--json"], b""));
}

#[test]
fn q_ends_top_and_the_terminal_gets_its_modes_back() {
    if Command::new("script").arg("--version").stdout(Stdio::null()).status().is_err() {
        return skip("there is no `script` to make a terminal with");
    }
    let cluster = Local::start(1);
    // If `q` has no effect, `--count` ends the command, which then prints its last screen.
    let session = format!("stty -g; {} top --count 60 && stty -g", env!("CARGO_BIN_EXE_gramme"));
    let mut script = Command::new("script")
        .args(["-qec", &session, "/dev/null"])
        .env("GRAMME_NODE", cluster.url(0))
        .env_remove("GRAMME_TOKEN")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut keyboard, mut screen) =
        (script.stdin.take().unwrap(), BufReader::new(script.stdout.take().unwrap()));
    let mut output = String::new();
    while !output.contains("Press q to quit") {
        assert_ne!(screen.read_line(&mut output).unwrap(), 0, "{output:?}");
    }
    keyboard.write_all(b"xq").unwrap();
    screen.read_to_string(&mut output).unwrap();
    assert!(script.wait().unwrap().success(), "{output:?}");
    let (before, after) =
        (output.split_once("\x1b[?1049h").unwrap().0, output.split_once("\x1b[?1049l").unwrap().1);
    assert_eq!(before, after, "the modes are the same, and nothing else is printed");
}
