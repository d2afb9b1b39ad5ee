//! Tests that each fault still matches its lines in the sources, and that editing such a line gives an error that says what to do.
#![cfg(not(planted))] // the copy has these lines changed already

use gramme_planted::copy::{planted, repository};
use gramme_planted::table::Table;

const SOURCE: &str = "fn sum() {\n    add(1);\n    add(2);\n    add(1);\n}\n";

fn plant(faults: &str) -> Result<String, Vec<String>> {
    let mut table = Table::default();
    table.read("sums.fault", faults).map_err(|error| vec![error])?;
    table.plant("sum.rs", SOURCE)
}

fn refusal(faults: &str) -> String {
    plant(faults).expect_err("it cannot be planted").join("\n")
}

#[test]
fn every_fault_finds_its_lines() {
    let errors = planted(&repository()).err().unwrap_or_default();
    assert!(errors.is_empty(), "\n{}\n", errors.join("\n"));
}

#[test]
fn a_fault_changes_the_lines_that_it_marks() {
    let both = "Less: the sum lacks 2.\n@ sum.rs\n-    add(2);\n+    add(0);\n\nMore: the sum has 3 too.\n@ sum.rs\n     add(2);\n+    add(3);\n";
    let planted = plant(both).unwrap();
    assert_eq!(planted, "fn sum() {\n    add(1);\n    add(0);\n    add(3);\n    add(1);\n}\n");
}

#[test]
fn a_person_who_edits_a_named_line_is_told_where_to_write_it() {
    assert_eq!(
        refusal("Less: the sum lacks 4.\n@ sum.rs\n-    add(4);\n"),
        "fault Less names a line that sum.rs no longer has: write the line as it is now in sums.fault\n    add(4);\n"
    );
    assert_eq!(
        refusal("Less: the sum lacks 1.\n@ sum.rs\n-    add(1);\n"),
        "fault Less names a line that sum.rs has 2 times: write the line before it as well in sums.fault"
    );
    assert!(plant("Less: the sum lacks the second 1.\n@ sum.rs\n     add(2);\n-    add(1);\n").is_ok());
}

#[test]
fn two_faults_do_not_change_one_line() {
    let both = "A: none.\n@ sum.rs\n-    add(2);\n\nB: twice.\n@ sum.rs\n-    add(2);\n+    add(4);\n";
    assert_eq!(refusal(both), "faults A and B change one line of sum.rs: write one change in sums.fault");
}

#[test]
fn a_line_that_means_nothing_is_named() {
    assert!(refusal("@ sum.rs\n").starts_with("sums.fault, line 1: name the fault"));
    assert!(refusal("A: none.\n\n-    add(2);\n").starts_with("sums.fault, line 3: name the source"));
    assert!(
        refusal("A: none.\n@ sum.rs\n-    add(2);\nB: one.\n+    add(4);\n")
            .contains("line 5: name the source")
    );
    assert!(refusal("add(2);\n").starts_with("sums.fault, line 1: this is no `Name"));
    assert!(
        refusal("A: none.\nA: again.\n").starts_with("sums.fault, line 2: there is a fault of this name")
    );
    assert_eq!(
        refusal("A: none.\n@ sum.rs\n+    add(2);\n"),
        "fault A names no line of sum.rs: write one in sums.fault"
    );
}
