//! SLOWLOG and LATENCY, which show the latest slow commands of this node's clients. Like TIME, they show cluster time.

use crate::doors::resp::session::{unknown_subcommand, wrong_arity};
use crate::doors::resp::word;
use crate::telemetry::activity::{Activity, Logged};
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_wire::resp::Reply;
use std::time::Duration;

/// `SLOWLOG GET [count] | LEN | RESET`.
pub(crate) fn slowlog(activity: &Activity, args: &[Bytes]) -> Reply {
    match (&*word(&args[1]), &args[2..]) {
        ("get", [] | [_]) => {
            let count = args.get(2).map_or(Ok(10), |count| integer(count));
            let Some(count) = count.ok().filter(|&count| count >= -1) else {
                return Reply::err("count should be greater than or equal to -1");
            };
            let (log, count) = (activity.slow_log(), usize::try_from(count).unwrap_or(usize::MAX));
            Reply::Array(log.latest.iter().take(count).map(|(id, command)| entry(*id, command)).collect())
        }
        ("len", []) => Reply::Integer(activity.slow_log().latest.len() as i64),
        ("reset", []) => {
            activity.slow_log().latest.clear();
            Reply::Ok
        }
        (known @ ("get" | "len" | "reset"), _) => wrong_arity(&format!("slowlog|{known}")),
        _ => unknown_subcommand("SLOWLOG", &args[1]),
    }
}

fn entry(id: i64, command: &Logged) -> Reply {
    Reply::Array(vec![
        Reply::Integer(id),
        timestamp(command),
        Reply::Integer(command.took.as_micros() as i64),
        Reply::values(command.words.iter().cloned()),
        Reply::Text(command.sender.client.clone()),
        Reply::Value(command.name.clone()),
    ])
}

fn timestamp(command: &Logged) -> Reply {
    Reply::Integer(command.at_ms as i64 / 1000)
}

/// `LATENCY LATEST | HISTORY event | RESET [event...]`. The only event is a slow command.
pub(crate) fn latency(activity: &Activity, args: &[Bytes]) -> Reply {
    let mut log = activity.slow_log();
    let first = log.first_event;
    let known = log.latest.iter().filter(|(id, _)| *id >= first).map(|(_, command)| &**command);
    let ms = |took: Duration| Reply::Integer(took.as_millis() as i64);
    match (&*word(&args[1]), &args[2..]) {
        ("latest", []) => match (known.clone().next(), known.map(|command| command.took).max()) {
            (Some(last), Some(longest)) => {
                let event = vec![Reply::Text(EVENT.into()), timestamp(last), ms(last.took), ms(longest)];
                Reply::Array(vec![Reply::Array(event)])
            }
            _ => Reply::Array(Vec::new()),
        },
        ("history", [event]) if word(event) == EVENT => Reply::Array(
            known.rev().map(|command| Reply::Array(vec![timestamp(command), ms(command.took)])).collect(),
        ),
        ("history", [_]) => Reply::Array(Vec::new()),
        ("reset", events) => {
            let is_selected = events.is_empty() || events.iter().any(|event| word(event) == EVENT);
            let had_events = is_selected && known.count() > 0;
            if is_selected {
                log.first_event = log.next_id;
            }
            Reply::Integer(had_events.into())
        }
        (known @ ("latest" | "history"), _) => wrong_arity(&format!("latency|{known}")),
        _ => unknown_subcommand("LATENCY", &args[1]),
    }
}

const EVENT: &str = "command";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::clock::wall_ms;
    use crate::telemetry::activity::Finished;
    use crate::telemetry::activity::tests::Get;

    /// Regression test: they showed the node's own clock, which TIME does not.
    #[test]
    fn a_node_whose_clock_is_a_day_ahead_shows_cluster_time() {
        let (activity, get, day_ms) = (Activity::default(), Get::new("k"), 86_400_000);
        let now = || (wall_ms() as i64 - day_ms) / 1000;
        activity.set_clock_ahead(day_ms);
        let before = now();
        activity.note(&Finished { took: Duration::from_secs(1), ..get.finished() }, None);
        let slow = slowlog(&activity, &["SLOWLOG".into(), "GET".into()]);
        for reply in [slow, latency(&activity, &["LATENCY".into(), "LATEST".into()])] {
            let Reply::Array(entries) = &reply else { panic!("{reply:?}") };
            let [Reply::Array(fields)] = &entries[..] else { panic!("{reply:?}") };
            assert!(matches!(fields[1], Reply::Integer(at) if (before..=now()).contains(&at)), "{reply:?}");
        }
    }
}
