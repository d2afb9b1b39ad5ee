//! Fuzzes the parts of Redis commands that need no node: parsing their arguments, and running them on a draft.

use crate::draft::tests::{TestSource, draft};
use crate::glob::{self, Pattern};
use crate::{KeyCommand, new_sibling, table};
use bytes::{Bytes, BytesMut};
use gramme_core::Content;
use gramme_damage::Samples;
use gramme_wire::resp::Parser;

const NOW_MS: u64 = 1_760_000_000_500;

/// Creates fuzzing samples, with a check that the parser does not allocate much more than the size of its input.
fn samples<'a>(valid: &'a [Vec<u8>], words: &'a [&'a [u8]]) -> Samples<'a> {
    let allocated = |work: &mut dyn FnMut()| allocation_counter::measure(work).bytes_total;
    Samples { words, allocated, ..Samples::new(valid) }
}

fn parse(args: &[Bytes]) -> Option<KeyCommand> {
    let entry = table::find(&args[0]).filter(|entry| entry.accepts_arity(args.len()))?;
    KeyCommand::parse(entry, "default", args)?.ok()
}

fn valid_commands(input: &[u8]) -> Vec<KeyCommand> {
    let (mut parser, mut buf, mut commands) = (Parser::new(), BytesMut::from(input), Vec::new());
    while let Ok(Some(args)) = parser.next(&mut buf) {
        commands.extend(parse(&args));
    }
    commands
}

/// Runs commands on missing keys and on integers, and checks the changes. They share one draft, as in a round.
fn check_changes(commands: &[KeyCommand]) {
    let number = new_sibling(Content::Value(Bytes::from_static(b"12345")), NOW_MS - 500, 60_000);
    let keys = commands.iter().flat_map(KeyCommand::keys);
    let numbers: TestSource = keys.map(|key| (key.clone(), Some(number.clone()))).collect();
    for mut values in [TestSource::new(), numbers] {
        let mut draft = draft(&mut values, NOW_MS);
        commands.iter().for_each(|command| _ = draft.run(command, 0));
        for change in draft.into_changes().into_values() {
            let expires = change.sibling.expires_ms();
            assert!(expires.is_none_or(|at| at < u64::MAX / 2), "a time that fits everywhere");
        }
    }
}

fn has_valid_command(input: &[u8]) -> bool {
    let commands = valid_commands(input);
    check_changes(&commands);
    // Each also runs alone, since a later command can overwrite its change. A round does not allocate these drafts.
    allocation_counter::opt_out(|| commands.chunks(1).for_each(check_changes));
    !commands.is_empty()
}

#[test]
fn a_long_pipeline_stays_within_the_allocation_limit() {
    samples(&[b"MSET a 1 b 2\r\n".repeat(257)], &[]).damage(|input| {
        let commands = valid_commands(input);
        check_changes(&commands);
        !commands.is_empty()
    });
}

#[test]
fn damaged_commands() {
    let valid = [
        "SET k v EX 10 NX GET",
        "SET k v PXAT 1760000001000 XX",
        "GETRANGE k -3 2",
        "EXPIRE k 100 GT",
        "PEXPIREAT k 1760000000001 LT",
        "GETEX k PERSIST",
        "MSET a 1 b 2",
        "APPEND k x",
        "SETEX k 10 v",
    ]
    .map(|command| format!("{command}\r\n").into_bytes());
    let words: [&[u8]; 14] = [
        b" ",
        b"-1",
        b"0",
        b"9223372036854775807",
        b"-9223372036854775808",
        b"1e400",
        b"nan",
        b"-inf",
        b"70368744177664",
        b"16777216",
        b"EX ",
        b"PXAT ",
        b"0x10",
        b"\"\\xff\"",
    ];
    samples(&valid, &words).damage(has_valid_command);
    // No allocation limit here: SETRANGE may create a value of any size that the bucket allows.
    Samples { words: &words, ..Samples::new(&[b"SETRANGE k 5 abc\r\n".to_vec()]) }.damage(has_valid_command);
}

#[test]
fn damaged_patterns() {
    let valid = ["a*[b-d]e?\\*", "*-*-*", "[^ab]*x"].map(|pattern| pattern.as_bytes().to_vec());
    let key = [&b"abcdeabcdeabcde-"[..]; 8].concat();
    samples(&valid, &[b"*", b"?", b"[", b"]", b"-", b"^", b"\\", b"*a*"]).damage(|input| {
        let Ok(pattern) = Pattern::parse(input) else { return false };
        if pattern.matches(&key) {
            assert!(key.starts_with(glob::prefix(input)), "every match begins as the pattern does");
        }
        true
    });
}
