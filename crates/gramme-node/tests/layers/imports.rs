//! Finds the imports of a crate that point from a lower layer to a higher one.

use std::fs;
use std::path::{Path, PathBuf};

/// Fails if a file imports from a layer above its own. `layers` are top-level modules, lowest first; all others lie below them.
pub(crate) fn assert_none_points_upward(layers: &[&str]) {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    layers.iter().for_each(|layer| assert!(src.join(layer).with_extension("rs").exists(), "{layer} is gone"));
    let height = |module: &str| layers.iter().position(|layer| *layer == module);
    let mut upward = Vec::new();
    for file in sources(&src) {
        let path = file.strip_prefix(&src).expect("it was found there");
        let module = path.iter().next().and_then(|first| first.to_str()).expect("a file has a name");
        // A test may start a whole server.
        if module == "lib.rs" || path.ends_with("tests.rs") {
            continue;
        }
        let own = height(module.trim_end_matches(".rs"));
        let text = fs::read_to_string(&file).expect("a source can be read");
        for imported in imported_modules(&text).filter(|imported| height(imported) > own) {
            upward.push(format!("{} imports crate::{imported}", path.display()));
        }
    }
    assert!(upward.is_empty(), "imports from a higher layer:\n{}", upward.join("\n"));
}

/// Returns the top-level modules that the code of a file names.
pub(crate) fn imported_modules(text: &str) -> impl Iterator<Item = String> {
    let code: String = text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
    let names = code.split("crate::").skip(1).flat_map(|path| match path.strip_prefix('{') {
        Some(group) => top_of_group(group),
        None => vec![first_name(path)],
    });
    names.collect::<Vec<_>>().into_iter()
}

/// Returns `a` and `c` for `a::b, c::{d, e}}`.
fn top_of_group(group: &str) -> Vec<String> {
    let (mut names, mut depth, mut at_path_start) = (Vec::new(), 0, true);
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => at_path_start = true,
            ch if at_path_start && !ch.is_whitespace() => {
                names.push(first_name(&group[at..]));
                at_path_start = false;
            }
            _ => {}
        }
    }
    names
}

fn first_name(path: &str) -> String {
    path.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder can be listed") {
        let path = entry.expect("an entry can be read").path();
        if path.is_dir() {
            files.extend(sources(&path));
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            files.push(path);
        }
    }
    files
}
