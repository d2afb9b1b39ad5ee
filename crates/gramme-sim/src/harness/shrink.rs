//! Shrinks a failing plan: removes faults, clients, steps and random latencies as long as the same rule is still broken. Any subset of a
//! plan is itself a valid plan.

use crate::harness::run::Plan;
use crate::workload::redis::RedisOptions;
use crate::world::log::Trace;

#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest plan found.
    pub plan: Plan,
    /// The rule that this plan breaks.
    pub rule: String,
    /// How the plan breaks the rule.
    pub text: String,
    /// The number of runs that the search took.
    pub runs: u64,
}

/// Searches for the smallest subset of a plan that breaks the same rule, using at most `budget` runs. Returns `None` if the plan breaks no
/// rule.
pub fn shrink(plan: &Plan, budget: u64, progress: impl Fn(&Plan, u64)) -> Option<Shrunk> {
    let (rule, text) = first_violation(plan)?;
    let mut shrinker = Shrinker { best: plan.clone(), rule, text, runs: 1, budget };
    loop {
        let before = size(&shrinker.best);
        shrinker.drop_noise();
        shrinker.drop_faults();
        progress(&shrinker.best, shrinker.runs);
        shrinker.drop_clients();
        shrinker.drop_steps();
        shrinker.drop_redis_requests();
        progress(&shrinker.best, shrinker.runs);
        if size(&shrinker.best) == before || shrinker.runs >= shrinker.budget {
            break;
        }
    }
    Some(Shrunk { plan: shrinker.best, rule: shrinker.rule, text: shrinker.text, runs: shrinker.runs })
}

/// Returns the first rule that a plan breaks, and how.
pub fn first_violation(plan: &Plan) -> Option<(String, String)> {
    let verdict = crate::harness::batch::run_one(plan, Trace::Off);
    verdict.violations.into_iter().next().map(|violation| (violation.rule.to_string(), violation.text))
}

struct Shrinker {
    best: Plan,
    rule: String,
    text: String,
    runs: u64,
    budget: u64,
}

impl Shrinker {
    /// Keeps a smaller plan if it breaks the same rule under either of two schedules.
    fn attempt(&mut self, mut plan: Plan) -> bool {
        for schedule in [self.best.schedule, self.best.schedule.wrapping_add(1)] {
            if self.runs >= self.budget {
                return false;
            }
            self.runs += 1;
            plan.schedule = schedule;
            if let Some((rule, text)) = first_violation(&plan)
                && rule == self.rule
            {
                (self.best, self.text) = (plan, text);
                return true;
            }
        }
        false
    }

    fn drop_faults(&mut self) {
        let mut chunk = self.best.faults.len().div_ceil(2).max(1);
        loop {
            let mut at = 0;
            while at < self.best.faults.len() {
                let mut plan = self.best.clone();
                plan.faults.drain(at..(at + chunk).min(plan.faults.len()));
                if !self.attempt(plan) {
                    at += chunk;
                }
            }
            if chunk == 1 {
                return;
            }
            chunk /= 2;
        }
    }

    fn drop_clients(&mut self) {
        for at in 0..self.best.clients.len() {
            if !self.best.clients[at].is_empty() {
                let mut plan = self.best.clone();
                plan.clients[at].clear();
                self.attempt(plan);
            }
        }
    }

    fn drop_steps(&mut self) {
        for client in 0..self.best.clients.len() {
            let mut chunk = self.best.clients[client].len().div_ceil(2);
            while chunk > 0 {
                let mut at = 0;
                while at < self.best.clients[client].len() {
                    let mut plan = self.best.clone();
                    let end = (at + chunk).min(plan.clients[client].len());
                    plan.clients[client].drain(at..end);
                    if !self.attempt(plan) {
                        at += chunk;
                    }
                }
                chunk /= 2;
            }
        }
    }

    fn drop_redis_requests(&mut self) {
        let smaller: [fn(&mut RedisOptions); 4] = [
            |redis| redis.until_ms = redis.from_ms + (redis.until_ms - redis.from_ms).div_ceil(2),
            |redis| redis.burst = redis.burst.div_ceil(2),
            |redis| redis.clients -= usize::from(redis.clients > 1),
            |redis| redis.mixes.truncate(1),
        ];
        for reduce in smaller {
            let mut plan = self.best.clone();
            plan.knobs.redis.iter_mut().for_each(reduce);
            if plan != self.best {
                self.attempt(plan);
            }
        }
    }

    /// Removes straggling frames, disk read latency and wrong clocks, if the failure does not need them.
    fn drop_noise(&mut self) {
        let reductions: [fn(&mut Plan); 4] = [
            |plan| plan.knobs.net.straggler_permille = 0,
            |plan| plan.knobs.disk.read_waits_permille = 0,
            |plan| plan.knobs.wall_offset_ms.fill(0),
            |plan| plan.knobs.drift_ppm.fill(0),
        ];
        for reduce in reductions {
            let mut plan = self.best.clone();
            reduce(&mut plan);
            if plan != self.best {
                self.attempt(plan);
            }
        }
    }
}

fn size(plan: &Plan) -> usize {
    let redis = plan.knobs.redis.as_ref().map_or(0, RedisOptions::requests_max) as usize;
    plan.faults.len() + plan.clients.iter().map(Vec::len).sum::<usize>() + redis
}
