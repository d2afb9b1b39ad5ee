//! Checks that the final counter includes each acknowledged addition once, and no refused one. This also holds for an addition that was
//! resent with the same request id, unless clocks were so wrong that the counter forgot the id.

use super::fields::range;
use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::check::history::Addition;
use crate::workload::counter::counter_key;
use gramme_core::counter::parse_integer;

pub const RULE: &str = "counter";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut record = evidence.final_record(&counter_key());
    record.resolve(0);
    let sum = record.last_written().and_then(|last| parse_integer(last.live_value(0)?)).unwrap_or(0);
    let violation = |&Addition { by, outcome, attempts, .. }: &Addition| {
        let (times, (least, most)) = (sum / by % 4, range(outcome));
        let is_repeated = !evidence.claims.keeps_request_ids && (most + 1..=most * attempts).contains(&times);
        let text = || format!("{by}, which was {outcome}, counts {times} times in {sum}");
        (!(least..=most).contains(&times) && !evidence.excuse(Exemption::ForgottenRequestId, is_repeated))
            .then(|| Violation::for_key(RULE, &counter_key(), text()))
    };
    evidence.history.additions.iter().filter_map(violation).collect()
}
