//! The rooms of `src/` stand on each other: a file imports from its own room and from those below it, never from one
//! above. So a newcomer can read a room without those above, and change it without looking up.

use std::fs;
use std::path::{Path, PathBuf};

/// From the ground up. Whatever else lies in `src/` is below all of them.
const ROOMS: [&str; 9] =
    ["store", "replica", "peers", "shard", "coordinate", "transact", "heal", "ring", "front"];

#[test]
fn no_import_climbs() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut climbs = Vec::new();
    let mut rooms_seen = 0;
    for file in sources(&src) {
        let within = file.strip_prefix(&src).expect("it was found there");
        let name = within.iter().next().and_then(|first| first.to_str()).expect("a file has a name");
        let own = floor(name.trim_end_matches(".rs"));
        rooms_seen = rooms_seen.max(own);
        if name == "lib.rs" {
            continue;
        }
        let text = fs::read_to_string(&file).expect("a source can be read");
        for room in rooms_named(&text).filter(|room| floor(room) > own) {
            climbs.push(format!("{} imports crate::{room}", within.display()));
        }
    }
    assert_eq!(rooms_seen, ROOMS.len(), "the rooms are where this test looks for them");
    assert!(climbs.is_empty(), "imports from a room above:\n{}", climbs.join("\n"));
}

#[test]
fn every_way_to_write_an_import_is_seen() {
    let text = "use crate::{\n    env::Env,\n    heal::{exchange, trees},\n};\n// crate::front is a comment\nlet x = crate::ring::steps::look(node);";
    assert_eq!(rooms_named(text).collect::<Vec<_>>(), ["env", "heal", "ring"]);
}

/// 0 for what lies below all rooms.
fn floor(name: &str) -> usize {
    ROOMS.iter().position(|room| *room == name).map_or(0, |at| at + 1)
}

/// The modules at the top of the crate that a source names, in code.
fn rooms_named(text: &str) -> impl Iterator<Item = String> {
    let code: String = text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
    let names = code.split("crate::").skip(1).flat_map(|path| match path.strip_prefix('{') {
        Some(group) => top_of_group(group),
        None => vec![first_name(path)],
    });
    names.collect::<Vec<_>>().into_iter()
}

/// Of `a::b, c::{d, e}}`: `a` and `c`.
fn top_of_group(group: &str) -> Vec<String> {
    let (mut names, mut depth, mut begins) = (Vec::new(), 0, true);
    for (at, letter) in group.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => begins = true,
            letter if begins && !letter.is_whitespace() => {
                names.push(first_name(&group[at..]));
                begins = false;
            }
            _ => {}
        }
    }
    names
}

fn first_name(path: &str) -> String {
    path.chars().take_while(|letter| letter.is_alphanumeric() || *letter == '_').collect()
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder can be listed") {
        let path = entry.expect("an entry can be read").path();
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            found.push(path);
        }
    }
    found
}
