use super::*;
use crate::text_file::tests::utf16;

/// Returns bytes that begin like those of a certificate.
fn der(filler: u8) -> Vec<u8> {
    [&[0x30, 0x82][..], &[filler; 71]].concat()
}

/// Returns a block of four lines.
fn block(label: &str, filler: u8) -> String {
    to_text(label, &der(filler))
}

fn certificate(filler: u8) -> String {
    block("CERTIFICATE", filler)
}

fn contents(file: &[u8]) -> Result<Vec<Vec<u8>>, BadPem> {
    Ok(revoked_certificates(file)?.into_iter().map(|block| block.der).collect())
}

#[test]
fn no_certificate_is_skipped_however_the_file_was_saved() {
    let (first, second) = (certificate(1), certificate(2));
    let both = format!("{first}{second}");
    let texts = [
        both.replace('\n', "\r\n\r\n"),
        both.replace('\n', "\r"),
        both.replace('\n', " "),
        both.replace('\n', " \n\t\u{a0}"),
        format!("\u{feff}{first}\u{feff}{second}"),
        format!("{}{}", first.trim_end(), second.trim_end()),
        format!("# n3, stolen\n{first}Bag Attributes\n  friendlyName: Zénobe\nsubject=CN=n4{second}---\n"),
        format!("{both}# {}", certificate(3).replace('\n', "\n# ")),
    ];
    let appended = [first.as_bytes(), &utf16(&format!("\u{feff}{second}"), u16::to_le_bytes)].concat();
    let expected = vec![der(1), der(2)];
    for file in texts.map(String::into_bytes).into_iter().chain([utf16(&both, u16::to_be_bytes), appended]) {
        assert_eq!(contents(&file).as_ref(), Ok(&expected), "{}", file.escape_ascii());
    }
    assert_eq!(contents("\u{feff} \r\n# none yet".as_bytes()), Ok(Vec::new()));
}

#[test]
fn what_cannot_be_read_is_refused_with_its_line() {
    let second = certificate(2);
    let lines: Vec<&str> = second.split_inclusive('\n').collect();
    for (appended, expected) in [
        (lines[..3].concat(), "a BEGIN without a matching END in line 5"),
        (lines[..2].concat() + &second, "a BEGIN without a matching END in line 5"),
        (lines[1..3].concat(), "without an intact BEGIN line in line 5"),
        (lines[2..].concat(), "without an intact BEGIN line in line 6"),
        (second.replace("-----", "\u{2014}"), "without an intact BEGIN line in line 5"),
        (format!("# n3{second}"), "without an intact BEGIN line in line 6"),
        (second.replace('\n', "\n> "), "not base64 in line 6"),
        (second.replace('\n', "\\n"), "not base64 in line 5"),
        (second.replace("MI", "M"), "invalid base64 in line 5"),
        ("\0".repeat(second.len()), "binary data in line 5"),
        (block("X509 CRL", 2), "the type X509 CRL in line 5"),
        (block("PRIVATE KEY", 2), "the type PRIVATE KEY in line 5"),
    ] {
        let refusal = contents((certificate(1) + &appended).as_bytes()).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{appended}: {refusal}");
    }
}

#[test]
fn no_change_of_one_byte_hides_a_certificate() {
    let file = (certificate(1) + &certificate(2)).into_bytes();
    for at in 0..file.len() {
        for replacement in [&b""[..], b"\0", b"\n", b" ", b"#", b"-", b"A", b"\xff"] {
            let damaged = [&file[..at], replacement, &file[at + 1..]].concat();
            let count = contents(&damaged).map(|blocks| blocks.len());
            assert!(matches!(count, Ok(2) | Err(_)), "{}", damaged.escape_ascii());
        }
    }
}

#[test]
fn one_file_may_have_certificates_and_one_key() {
    let key = block("EC PRIVATE KEY", 2);
    let file = block("EC PARAMETERS", 3) + &key + &certificate(1);
    assert_eq!(certificates(file.as_bytes()).unwrap().len(), 1);
    assert_eq!(private_key(file.as_bytes()).unwrap().der, der(2));
    for (file, expected) in [
        (file + &key, "a second private key in line 13"),
        (block("ENCRYPTED PRIVATE KEY", 2), "an encrypted private key in line 1"),
        (key.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1), "an encrypted private key in line 1"),
        (certificate(1), "contains no private key"),
    ] {
        assert!(
            private_key(file.as_bytes()).is_err_and(|refusal| refusal.0.contains(expected)),
            "{expected}"
        );
    }
}
