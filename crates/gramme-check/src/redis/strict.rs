//! The checker of strict serializability. It searches depth-first for an order of the operations that respects real time, and in which the
//! model gives the recorded replies. Each combination of a model state and remaining steps is visited only once.

use super::components;
use super::exits::Exits;
use super::history::{Anomaly, AnomalyKind, Operation, Reply, Request, Verdict, Words, by_group};
use super::model::{Execution, Interval, Model};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;

/// A search gives up after so many positions. All penalties get a short search before any gets a long one.
const SHORT_SEARCH_POSITIONS: usize = 10_000;
const LONG_SEARCH_POSITIONS: usize = 500_000;
/// A search counts each `maybe_applied` step that it uses as so many steps backwards. Without a penalty, it tries all orders of those steps
/// at a dead end, before it revises an earlier choice.
const PENALTIES: [usize; 3] = [0, 4, 64];
/// How many preceding writes, and how many concurrent operations, an anomaly's description shows.
const SHOWN: usize = 6;

/// Checks that a single Redis server could have given the replies of this history. An operation that is `maybe_applied` may take effect at
/// any time after its invocation, or never. `clock_error` is the maximum clock skew between two nodes, in microseconds; it matters only for
/// keys with a TTL.
pub fn check_strict(history: &[Operation], clock_error: u64) -> Verdict {
    let mut verdict = Verdict::default();
    for (group, operations) in by_group(history) {
        check_group(group, &operations, clock_error, &mut verdict);
    }
    verdict.undecided.dedup();
    verdict
}

fn check_group(group: &str, operations: &[&Operation], clock_error: u64, verdict: &mut Verdict) {
    let search = Search { steps: steps(operations), clock_error, exits: Exits::default() };
    // An order without some optional steps, or in which lists are queues, is valid too. But the lack of one proves nothing.
    let without_unseen =
        |exits| Search { steps: steps(&without_unseen_writes(operations)), clock_error, exits };
    let likely = LazyCell::new(|| without_unseen(Exits::default()));
    let as_queues = LazyCell::new(|| without_unseen(Exits::new(operations)));
    let run = |positions_max| {
        let is_ordered =
            |search: &Search<'_>| matches!(search.try_penalties(positions_max), Some(Outcome::Ordered));
        search.try_penalties(positions_max).or_else(|| {
            let has_order =
                likely.steps.len() < search.steps.len() && is_ordered(&likely) || is_ordered(&as_queues);
            has_order.then_some(Outcome::Ordered)
        })
    };
    let outcome = run(SHORT_SEARCH_POSITIONS);
    if outcome.is_none()
        && let Some(components) = components::split(group, operations)
    {
        return components.iter().for_each(|component| check_group(group, component, clock_error, verdict));
    }
    match outcome.or_else(|| run(LONG_SEARCH_POSITIONS)) {
        Some(Outcome::Ordered) => {}
        None => verdict.undecided.push(group.to_owned()),
        Some(Outcome::Stuck(furthest)) => verdict.anomalies.push(Anomaly {
            kind: AnomalyKind::NotSerializable,
            group: group.to_owned(),
            description: search.describe(&furthest),
        }),
    }
}

/// An atomic unit: an operation, or one command of a pipeline.
struct Step<'a> {
    operation: &'a Operation,
    /// Which of the operation's replies belongs to this step.
    part: usize,
    /// The same client's last step that got a reply.
    after: Option<usize>,
    /// Which of several optional steps is tried first.
    rank: Rank,
}

/// Whether the reply that first shows a value is unordered, and the value's position among all that the replies show.
type Rank = (bool, usize);

impl Step<'_> {
    fn reply(&self) -> &Reply {
        self.operation.reply(self.part)
    }

    fn is_optional(&self) -> bool {
        *self.reply() == Reply::MaybeApplied
    }

    /// Returns the step's command, if its effect depends neither on its client nor on the time.
    fn lone_command(&self) -> Option<&Words> {
        let is_lone = matches!(self.operation.request, Request::Command(_) | Request::Pipeline(_));
        self.operation
            .request
            .commands()
            .get(self.part)
            .filter(|words| is_lone && matches!(words[0].as_str(), "INCR" | "LPOP" | "RPOP"))
    }

    /// Returns the latest time at which the step can have taken effect.
    fn deadline(&self) -> u64 {
        if self.is_optional() { u64::MAX } else { self.operation.returned }
    }

    fn accepts(&self, expected: &Reply) -> bool {
        match (self.reply(), expected) {
            (Reply::Error(text), Reply::Error(start)) => text.starts_with(start.as_str()),
            (reply @ Reply::Array(_), Reply::Array(_))
                if self.operation.request.commands().get(self.part).is_some_and(is_unordered) =>
            {
                let mut members = reply.texts();
                members.sort_unstable();
                members == expected.texts()
            }
            (reply, _) => reply == expected,
        }
    }
}

fn is_unordered(words: &Words) -> bool {
    matches!(words[0].as_str(), "SMEMBERS" | "HKEYS")
}

/// Ranks the values in the replies. Writes without a reply have most likely taken effect in that order, and not at all if none is shown.
fn ranks<'a>(operations: &[&'a Operation]) -> BTreeMap<&'a str, Rank> {
    let commands = operations.iter().flat_map(|operation| operation.commands_with_replies());
    let shown = commands
        .flat_map(|(words, reply)| reply.texts().into_iter().map(move |text| (text, is_unordered(words))));
    let mut ranks = BTreeMap::new();
    for (position, (text, is_unordered)) in shown.enumerate() {
        let rank = ranks.entry(text).or_insert((is_unordered, position));
        *rank = (*rank).min((is_unordered, position));
    }
    ranks
}

/// Leaves out the operations that are `maybe_applied` and have a word of their own which no reply shows.
fn without_unseen_writes<'a>(operations: &[&'a Operation]) -> Vec<&'a Operation> {
    let words = |operation: &'a Operation| BTreeSet::from_iter(operation.request.commands().iter().flatten());
    let (shown, mut users) = (ranks(operations), BTreeMap::<&String, usize>::new());
    operations
        .iter()
        .flat_map(|operation| words(operation))
        .for_each(|word| *users.entry(word).or_default() += 1);
    let is_unseen = |word: &String| {
        users[word] == 1 && word.parse::<i64>().is_err() && !shown.contains_key(word.as_str())
    };
    let is_likely = |operation: &&'a Operation| {
        operation.replies.iter().any(|reply| *reply != Reply::MaybeApplied)
            || !words(operation).into_iter().any(is_unseen)
    };
    operations.iter().copied().filter(is_likely).collect()
}

fn steps<'a>(operations: &[&'a Operation]) -> Vec<Step<'a>> {
    let (mut steps, ranks) = (Vec::<Step<'a>>::new(), ranks(operations));
    let mut last_of_client = BTreeMap::new();
    for &operation in operations {
        let parts = if let Request::Pipeline(commands) = &operation.request { commands.len() } else { 1 };
        for part in (0..parts).filter(|&part| *operation.reply(part) != Reply::NotApplied) {
            // Of a request's words, the one that is shown last is most likely its own value.
            let words = operation.request.commands().iter().flatten();
            let rank = words
                .filter_map(|word| ranks.get(word.as_str()).copied())
                .max()
                .unwrap_or((true, usize::MAX));
            let step = Step { operation, part, after: last_of_client.get(&operation.client).copied(), rank };
            if !step.is_optional() {
                last_of_client.insert(operation.client, steps.len());
            } else if matches!(operation.request, Request::Watch(_)) {
                continue;
            }
            steps.push(step);
        }
    }
    steps
}

/// The state after some steps have been put in order.
#[derive(Default)]
struct Position {
    model: Model,
    /// The steps that real time allows next, ascending.
    pending: Vec<usize>,
    /// The first step that is neither ordered nor pending.
    next: usize,
    /// The number of steps ordered so far, not counting optional ones.
    ordered: usize,
    /// The number of optional ones.
    optional: usize,
    last_writes: [Option<usize>; SHOWN],
}

/// A step that may come next. A search keeps these instead of the positions that they lead to, which take far more memory.
#[derive(Clone, Copy)]
struct Choice {
    index: usize,
    expires_early: bool,
}

enum Outcome {
    Ordered,
    Stuck(Rc<Position>),
}

struct Search<'a> {
    /// The steps, in the order of their invocation.
    steps: Vec<Step<'a>>,
    clock_error: u64,
    /// Unless it is empty, elements are pushed only in the order in which they leave their list.
    exits: Exits<'a>,
}

impl Search<'_> {
    fn try_penalties(&self, positions_max: usize) -> Option<Outcome> {
        PENALTIES.into_iter().find_map(|penalty| self.run(penalty, positions_max))
    }

    /// Returns `None` if the search gives up.
    fn run(&self, penalty: usize, positions_max: usize) -> Option<Outcome> {
        let required = self.steps.iter().filter(|step| !step.is_optional()).count();
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let (mut visited, mut visits) = (BTreeMap::<_, Vec<Vec<usize>>>::new(), 0);
        let mut start = Position::default();
        self.admit(&mut start);
        let mut furthest = Rc::new(start);
        // The positions by their score, and then by their age. Without a penalty, this is a stack.
        let (mut open, mut count) = (BTreeMap::from([((0, 0), (furthest.clone(), None))]), 0);
        while let Some((_, (before, choice))) = open.pop_last() {
            let position = choice.map(|choice| Rc::new(self.advance(&before, choice))).unwrap_or(before);
            if position.ordered == required {
                return Some(Outcome::Ordered);
            }
            let (optional, required): (Vec<usize>, Vec<usize>) =
                position.pending.iter().partition(|&&index| self.steps[index].is_optional());
            // A position that differs only by having more optional steps left allows every order that this one does.
            let alike = visited
                .entry((hasher.hash_one((required, position.next)), hasher.hash_one(&position.model)))
                .or_default();
            if alike.iter().any(|other| optional.iter().all(|index| other.binary_search(index).is_ok())) {
                continue;
            }
            alike.push(optional);
            visits += 1;
            if visits > positions_max + self.steps.len() {
                return None;
            }
            for choice in self.choices(&position).into_iter().rev() {
                let (ordered, optional) = self.counts_after(&position, choice.index);
                let score = if penalty == 0 { 0 } else { ordered as i64 - (penalty * optional) as i64 };
                count += 1;
                open.insert((score, count), (position.clone(), Some(choice)));
            }
            if position.ordered > furthest.ordered {
                furthest = position;
            }
        }
        Some(Outcome::Stuck(furthest))
    }

    /// Adds to `pending` each step that was invoked before the earliest pending step returned.
    fn admit(&self, position: &mut Position) {
        let deadlines = position.pending.iter().map(|&index| self.steps[index].deadline());
        let mut deadline = deadlines.min().unwrap_or(u64::MAX);
        while let Some(step) = self.steps.get(position.next).filter(|step| step.operation.invoked <= deadline)
        {
            deadline = deadline.min(step.deadline());
            position.pending.push(position.next);
            position.next += 1;
        }
    }

    /// Returns the steps that may come next, earliest deadline first.
    fn candidates(&self, position: &Position) -> Vec<usize> {
        let mut candidates = position.pending.clone();
        candidates
            .retain(|&index| self.steps[index].after.is_none_or(|after| !position.pending.contains(&after)));
        let command =
            |index: usize| self.steps[index].operation.request.commands().get(self.steps[index].part);
        let must_wait = |index| {
            let required = position.pending.iter().filter(|&&other| !self.steps[other].is_optional());
            required
                .filter_map(|&other| command(other).zip(command(index)))
                .any(|(one, other)| self.exits.is_before(one, other))
        };
        candidates.retain(|&index| !must_wait(index));
        candidates.sort_by_key(|&index| (self.steps[index].deadline(), self.steps[index].rank));
        candidates
    }

    fn choices(&self, position: &Position) -> Vec<Choice> {
        let mut choices = Vec::new();
        let expiry: &[bool] = if position.model.has_expiring_keys() { &[false, true] } else { &[false] };
        let mut optional_commands = BTreeSet::new();
        for index in self.candidates(position) {
            let step = &self.steps[index];
            // Of several equal optional commands, it does not matter which is used first.
            if step.is_optional() && step.lone_command().is_some_and(|words| !optional_commands.insert(words))
            {
                continue;
            }
            for &expires_early in expiry {
                let (execution, expected) = self.execute(step, &position.model, expires_early);
                let choice = Choice { index, expires_early };
                if step.is_optional() {
                    if execution.has_written {
                        choices.push(choice);
                    }
                } else if step.accepts(&expected) {
                    // The step wrote nothing and its reply matches now. If any valid order exists, one starts with this step, so the
                    // alternatives can be skipped.
                    if !execution.has_written {
                        return vec![choice];
                    }
                    choices.push(choice);
                }
            }
        }
        choices
    }

    fn execute(&self, step: &Step<'_>, model: &Model, expires_early: bool) -> (Execution, Reply) {
        let Operation { client, invoked, request, .. } = step.operation;
        // Expiry compares two such intervals, so each gets half of the clock error. The extra 1 ms is there because Redis counts whole
        // milliseconds.
        let error = self.clock_error / 2 + 1000;
        let now = Interval {
            earliest: invoked.saturating_sub(error),
            latest: step.deadline().saturating_add(error),
        };
        let mut execution = model.begin(now, expires_early);
        let reply = match request {
            Request::Watch(keys) => execution.watch(*client, keys),
            Request::Multi { commands, watched } => execution.exec(*client, commands, *watched),
            Request::Command(_) | Request::Pipeline(_) => execution.command(&request.commands()[step.part]),
        };
        (execution, reply)
    }

    /// Returns how many required and how many optional steps are ordered after this one.
    fn counts_after(&self, from: &Position, index: usize) -> (usize, usize) {
        let is_optional = self.steps[index].is_optional();
        (from.ordered + usize::from(!is_optional), from.optional + usize::from(is_optional))
    }

    fn advance(&self, from: &Position, Choice { index, expires_early }: Choice) -> Position {
        let (execution, _) = self.execute(&self.steps[index], &from.model, expires_early);
        let (ordered, optional) = self.counts_after(from, index);
        let mut position = Position {
            model: execution.model,
            pending: from.pending.iter().copied().filter(|&other| other != index).collect(),
            next: from.next,
            ordered,
            optional,
            last_writes: from.last_writes,
        };
        if execution.has_written {
            position.last_writes.rotate_left(1);
            position.last_writes[SHOWN - 1] = Some(index);
        }
        self.admit(&mut position);
        position
    }

    fn describe(&self, furthest: &Position) -> String {
        let line = |index: usize| {
            let step = &self.steps[index];
            match step.operation.request {
                Request::Pipeline(_) => format!("\n  {} (command {})", step.operation, step.part + 1),
                _ => format!("\n  {}", step.operation),
            }
        };
        let mut text = "no order of the operations explains their replies.".to_owned();
        if furthest.last_writes.iter().any(Option::is_some) {
            text += " The longest valid order ends with these writes:";
            text.extend(furthest.last_writes.into_iter().flatten().map(line));
        }
        text += "\nOne of these must come next, and none can:";
        let candidates = self.candidates(furthest);
        for &index in candidates.iter().filter(|&&index| !self.steps[index].is_optional()).take(SHOWN) {
            let (_, expected) = self.execute(&self.steps[index], &furthest.model, false);
            text += &format!("{}, where Redis would reply {expected}", line(index));
        }
        text
    }
}
