//! Wraps text to the width of a terminal. Lines break only at spaces, so a word that is wider than the terminal stays whole.

/// Wraps each line of a text that is wider than `columns`, and indents its continuation. An indented command is continued with a
/// backslash, outside its quotes, so that it can still be pasted into a shell.
pub fn text(text: &str, columns: usize) -> String {
    let lines: Vec<String> = text.split('\n').map(|line| hanging(line, columns)).collect();
    lines.join("\n")
}

fn hanging(line: &str, columns: usize) -> String {
    if width(line) <= columns {
        return line.to_string();
    }
    let body = line.trim_start_matches(' ');
    let margin = &line[..line.len() - body.len()];
    if let Some((label, sentence)) = split_label(line) {
        let indent = " ".repeat(width(label));
        let lines = sentence_lines(sentence, columns.saturating_sub(indent.len()));
        return format!("{label}{}", lines.join(&format!("\n{indent}")));
    }
    let is_command = !margin.is_empty() && COMMANDS.iter().any(|command| body.starts_with(command));
    let (body, end) = if is_command { (join_quoted(body), " \\") } else { (body.to_string(), "") };
    let first = columns.saturating_sub(margin.len() + end.len());
    let lines = fill(&body, first, first.saturating_sub(2));
    format!("{margin}{}", lines.join(&format!("{end}\n{margin}  ")).replace(QUOTED_SPACE, " "))
}

/// Replaces the spaces within a command's single quotes, so that no line breaks there.
fn join_quoted(command: &str) -> String {
    let (mut is_quoted, mut previous) = (false, ' ');
    let replace = |c| {
        is_quoted ^= c == '\'' && (is_quoted || previous != '\\');
        previous = c;
        if is_quoted && c == ' ' { QUOTED_SPACE } else { c }
    };
    command.chars().map(replace).collect()
}

/// Splits a line such as `warning  n1 is down` after its first word, if two or more spaces follow that.
fn split_label(line: &str) -> Option<(&str, &str)> {
    let (word, rest) = line.split_once("  ")?;
    let is_label = !word.is_empty() && !word.contains(' ') && width(word) <= LABEL_MAX;
    is_label.then(|| line.split_at(line.len() - rest.trim_start_matches(' ').len()))
}

/// Breaks a sentence into lines of at most `columns` characters.
pub fn sentence_lines(sentence: &str, columns: usize) -> Vec<String> {
    fill(sentence, columns, columns)
}

/// Fills a line of `first` columns, and then lines of `rest` columns.
fn fill(sentence: &str, first: usize, rest: usize) -> Vec<String> {
    let (mut lines, mut line) = (Vec::new(), String::new());
    for phrase in phrases(sentence) {
        let parts = if width(&phrase) <= rest { vec![&*phrase] } else { phrase.split(' ').collect() };
        for part in parts {
            let columns = if lines.is_empty() { first } else { rest };
            if !line.is_empty() && width(&line) + 1 + width(part) > columns {
                lines.push(line.trim_end().to_string());
                line.clear();
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(part);
        }
    }
    lines.push(line);
    lines
}

/// Splits a sentence into the parts that should stay on one line: words, a number with its unit, a name with its count, a flag with its
/// value, and a command to type.
fn phrases(sentence: &str) -> Vec<String> {
    let mut phrases: Vec<String> = Vec::new();
    let (mut previous, mut in_backticks, mut in_command) = ("", false, false);
    for word in sentence.split(' ') {
        match phrases.last_mut() {
            Some(phrase) if in_backticks || in_command || belong_together(previous, word) => {
                phrase.push(' ');
                phrase.push_str(word);
            }
            _ => phrases.push(word.to_string()),
        }
        in_backticks ^= word.matches('`').count() % 2 == 1;
        in_command |= previous.ends_with(':') && word == "gramme" && phrases.len() > 1;
        previous = word;
    }
    phrases
}

fn belong_together(word: &str, next: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    let is_number = word.starts_with(is_digit) && word.ends_with(is_digit);
    let is_count = next.strip_prefix('(').is_some_and(|count| count.starts_with(is_digit));
    is_number || is_count || word.starts_with("--") && !next.starts_with('-')
}

/// Returns the width of the longest part of a sentence that should stay on one line.
pub fn phrase_width(sentence: &str) -> usize {
    phrases(sentence).iter().map(|phrase| width(phrase)).max().unwrap_or(0)
}

pub fn width(text: &str) -> usize {
    text.chars().count()
}

const LABEL_MAX: usize = 12;
const COMMANDS: [&str; 4] = ["gramme ", "curl ", "scp ", "ssh "];
/// No shell command contains this character.
const QUOTED_SPACE: char = '\0';

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_sentence_continues_under_its_label() {
        assert_eq!(
            text("warning  n1 is down: start it\nok", 22),
            "warning  n1 is down:\n         start it\nok"
        );
        assert_eq!(text("nodes fetch about 40 MiB", 21), "nodes fetch about\n  40 MiB");
        assert_eq!(sentence_lines("incomprehensible it", 5), ["incomprehensible", "it"]);
    }

    #[test]
    fn commands_can_still_be_pasted() {
        assert_eq!(text("see it: gramme cluster plan", 24), "see it:\n  gramme cluster plan");
        assert_eq!(text("follow it with `gramme status`", 24), "follow it with\n  `gramme status`");
        assert_eq!(
            text("  gramme status --node http://h:1", 26),
            "  gramme status \\\n    --node http://h:1"
        );
        assert_eq!(text("  ssh root@h 'cd /a && ls -l'", 26), "  ssh root@h \\\n    'cd /a && ls -l'");
    }

    proptest! {
        #[test]
        fn every_word_stays_whole_and_every_line_fits(line in "([a-z0-9é`:(-]{1,8} {1,2}){0,40}", columns in 24..90_usize) {
            let wrapped = text(&line, columns);
            prop_assert!(wrapped.lines().all(|line| width(line) <= columns), "{wrapped}");
            prop_assert!(wrapped.split_whitespace().eq(line.split_whitespace()), "{wrapped}");
        }
    }
}
