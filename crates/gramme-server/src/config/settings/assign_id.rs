//! Assigns a joining node its permanent random id, and writes it to the settings file. The rest of the file is unchanged.
//!
//! Invariant: the file is replaced atomically, and the new file has the same settings as the old one, plus the id.

use gramme_core::NodeId;
use gramme_files::Secrecy;
use std::io;
use std::path::Path;
use toml::Table;
use toml::de::DeTable;

/// Writes `node.id` into a settings file that has none. The id is durable when this returns. The error is a message for the operator.
pub(super) fn write_id(path: &Path, id: NodeId) -> Result<(), String> {
    let describe_error = |e: io::Error| {
        format!(
            "node.id is missing, and a new one cannot be written to the settings file {}: {e}: add id = \"{id}\" to its [node] section yourself",
            path.display()
        )
    };
    let before = std::fs::read_to_string(path).map_err(describe_error)?;
    let after = with_id(&before, id).ok_or_else(|| {
        describe_error(io::Error::other(
            "its [node] section is in a form that cannot be edited automatically",
        ))
    })?;
    gramme_files::replace(path, after.as_bytes(), Secrecy::Public).map_err(describe_error)
}

/// Returns the text with the id added to `[node]`, or `None` if that would change the meaning of the rest.
fn with_id(text: &str, id: NodeId) -> Option<String> {
    let line = format!("id = \"{id}\"\n");
    let document = DeTable::parse(text).ok()?;
    let section = document.get_ref().iter().find(|(name, _)| name.get_ref().as_ref() == "node");
    let after = match section {
        Some((name, _)) => {
            let end = text[name.span().end..].find('\n').map(|at| name.span().end + at + 1);
            match end {
                Some(end) => format!("{}{line}{}", &text[..end], &text[end..]),
                None => format!("{text}\n{line}"),
            }
        }
        None if text.is_empty() || text.ends_with('\n') => format!("{text}\n[node]\n{line}"),
        None => format!("{text}\n\n[node]\n{line}"),
    };
    let mut expected: Table = toml::from_str(text).ok()?;
    let node = expected.entry("node").or_insert_with(|| Table::new().into());
    node.as_table_mut()?.insert("id".to_owned(), id.to_string().into());
    (toml::from_str::<Table>(&after).ok()? == expected).then_some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: NodeId = NodeId(0xa1);

    #[test]
    fn the_id_is_added_and_everything_else_stays() {
        for (before, after) in [
            ("", "\n[node]\nid = \"00000000000000a1\"\n"),
            (
                "# one\n[log]\nlevel = \"info\"",
                "# one\n[log]\nlevel = \"info\"\n\n[node]\nid = \"00000000000000a1\"\n",
            ),
            (
                "[ node ] # mine\nname = \"x\"\n[log]\n",
                "[ node ] # mine\nid = \"00000000000000a1\"\nname = \"x\"\n[log]\n",
            ),
            ("[node]", "[node]\nid = \"00000000000000a1\"\n"),
        ] {
            assert_eq!(with_id(before, ID).as_deref(), Some(after), "{before:?}");
        }
    }

    #[test]
    fn a_section_that_cannot_be_added_to_is_left_alone() {
        for text in ["node = { name = \"x\" }\n", "[node", "node = 1\n"] {
            assert_eq!(with_id(text, ID), None, "{text:?}");
        }
    }

    #[test]
    fn the_file_keeps_its_rights_and_a_link_stays_one() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let (file, link) = (dir.path().join("node.toml"), dir.path().join("link.toml"));
        std::fs::write(&file, "[node]\n").unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        write_id(&link, ID).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "[node]\nid = \"00000000000000a1\"\n");
        assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640);
        assert!(std::fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2, "nothing else is left there");
    }

    #[test]
    fn a_file_that_is_not_there_is_named() {
        let refused = write_id(Path::new("/nowhere/node.toml"), ID).unwrap_err();
        assert!(refused.starts_with("node.id is missing, and a new one cannot be written"), "{refused}");
        assert!(refused.contains("/nowhere/node.toml") && refused.ends_with("yourself"), "{refused}");
    }
}
