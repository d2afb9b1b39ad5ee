use super::top::{Sample, Windows};
use super::watchers::Watchers;
use super::*;
use crate::net::Door;
use crate::telemetry::metrics::{Op, RequestResult};
use bytes::Bytes;
use gramme_api::activity::{FinishedRequests, Top};
use gramme_core::Key;
use gramme_wire::transact::Waits;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// A GET of a key, from a port.
pub(crate) struct Get(pub(crate) [Bytes; 2], u16);

impl Get {
    pub(crate) fn new(key: impl ToString) -> Get {
        Get(["GET".into(), key.to_string().into()], 1)
    }

    pub(crate) fn finished(&self) -> Finished<'_> {
        Finished {
            door: Door::Resp,
            op: Op::Get,
            result: RequestResult::Ok,
            command: gramme_commands::table::position(b"get"),
            bucket: Some("default"),
            received_bytes: 10,
            sent_bytes: 90,
            ended: Instant::now(),
            took: Duration::from_micros(100),
            is_from_client: true,
            is_logged: true,
            details: self,
        }
    }
}

impl Details for Get {
    fn sender(&self) -> Sender<'_> {
        let address = SocketAddr::from(([127, 0, 0, 1], self.1));
        Sender {
            user: Some("ada"),
            address,
            name: Bytes::new(),
            library: Bytes::new(),
            earlier_requests: 100,
        }
    }

    fn visit_keys(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        visit("default", &self.0[1]);
    }

    fn words(&self) -> &[Bytes] {
        &self.0
    }

    fn waits(&self) -> Waits {
        Waits::default()
    }
}

fn top(windows: &Windows, by: By, sort: Measure, now_ms: u64) -> Top {
    merge(vec![("n".to_owned(), windows.top(by, sort, 30_000, 0, now_ms))], sort, |_| true)
}

fn key_of(top: &Top, row: usize) -> &str {
    top.rows[row].key.as_ref().unwrap().key.as_deref().unwrap()
}

#[test]
fn the_hot_the_huge_and_the_slow_stand_out_among_a_million_keys() {
    let (mut sampler, mut windows, start, mut samples) =
        (Sampler::default(), Windows::default(), Instant::now(), 0);
    for number in 0..1_000_000u64 {
        let (get, sent_bytes, took_us) = match number {
            500_001 => (Get::new("huge"), 100 << 20, 100),
            700_001 => (Get::new("slow"), 90, 60_000_000),
            _ if number % 20 == 0 => (Get::new("hot"), 90, 100),
            _ => (Get::new(number), 90, 100),
        };
        let (ended, took) = (start + Duration::from_micros(20 * number), Duration::from_micros(took_us));
        let request = Finished { ended, took, sent_bytes, ..get.finished() };
        if let Some(weight) = sampler.weigh(&request) {
            windows.add(Sample::of(&request, weight), number / 50);
            samples += 1;
        }
    }
    assert!(samples < 5000, "{samples}");
    let [requests, bytes, time] =
        [Measure::Requests, Measure::Bytes, Measure::Time].map(|sort| top(&windows, By::Key, sort, 20_000));
    assert_eq!([&requests, &bytes, &time].map(|top| key_of(top, 0)), ["hot", "huge", "slow"]);
    assert!((45_000..55_000).contains(&requests.rows[0].figures.requests), "{:?}", requests.rows[0]);
    assert!((980_000..1_020_000).contains(&requests.total.requests), "{:?}", requests.total);
    assert_eq!(bytes.rows[0].figures.sent_bytes, 100 << 20);
    assert_eq!(requests.rows[1].figures.requests, 1, "a rare key that was sampled does not look hot");
}

#[test]
fn the_rows_stay_few_with_any_number_of_keys_and_clients() {
    let mut windows = Windows::default();
    for number in 0..200_000u64 {
        let port = if number % 10 == 0 { 0 } else { (number % 10_007) as u16 + 1 };
        windows.add(Sample::of(&Get(Get::new(number).0, port).finished(), 1), number);
        assert!(number % 997 != 0 || windows.row_count() < 12_000, "{}", windows.row_count());
    }
    let top = top(&windows, By::Client, Measure::Requests, 200_000);
    assert_eq!(
        (&*top.rows[0].sender.client, top.rows[0].figures.requests, top.window_ms),
        ("127.0.0.1:0", 3000, 30_000)
    );
}

#[test]
fn a_clock_that_is_set_back_does_not_keep_old_rows() {
    let mut windows = Windows::default();
    windows.add(Sample::of(&Get::new("before").finished(), 1), 9_000_000);
    windows.add(Sample::of(&Get::new("after").finished(), 1), 1_000_000);
    let top = top(&windows, By::Key, Measure::Requests, 1_000_001);
    assert_eq!((top.rows.len(), key_of(&top, 0)), (1, "after"));
}

fn ask(activity: &Activity, question: &Question) -> FinishedRequests {
    serde_json::from_slice(&activity.answer(&serde_json::to_vec(question).unwrap()).unwrap()).unwrap()
}

#[test]
fn the_slowest_request_outlives_the_slow_ones_that_it_has_caused() {
    let (activity, cause, victim) = (Activity::default(), Get::new("cause"), Get::new("victim"));
    activity.note(&Finished { took: Duration::from_secs(3), ..cause.finished() }, None);
    activity.note(&victim.finished(), None);
    assert_eq!(activity.slow_log().latest.len(), 1, "a fast request is not logged");
    (0..1000)
        .for_each(|_| activity.note(&Finished { took: Duration::from_secs(1), ..victim.finished() }, None));
    let slowest = ask(&activity, &Question::Slow { filter: Filter::default(), span_ms: 60_000, limit: 2 });
    assert_eq!(
        Vec::from_iter(slowest.requests.iter().map(|request| &*request.words[1])),
        ["cause", "victim"]
    );
    assert_eq!(activity.slow_log().latest.len(), gramme_core::limits::SLOW_COMMANDS_MAX);
}

#[test]
fn a_watcher_gets_what_matches_until_it_falls_behind() {
    let (watchers, now) = (Watchers::default(), Instant::now());
    let poll =
        |id| watchers.poll(id, Filter { key: Some(b"a*".to_vec()), ..Filter::default() }, now).unwrap();
    assert!(matches!(poll(0), Polled::Started));
    ["a1", "b1", "a2"].into_iter().for_each(|key| watchers.show(&Get::new(key).finished(), || 0));
    assert!(matches!(poll(0), Polled::Requests { requests, has_more: false } if requests.len() == 2));
    let get = Get::new("a");
    (0..2000).for_each(|_| watchers.show(&get.finished(), || 0));
    assert!(matches!(poll(0), Polled::Requests { has_more: true, .. }));
    (0..20_000).for_each(|_| watchers.show(&get.finished(), || 0));
    assert!(matches!(poll(0), Polled::FellBehind));

    assert!((1..WATCHERS_MAX as u64).all(|id| matches!(poll(id), Polled::Started)));
    assert!(matches!(poll(99), Polled::Refused));
    watchers.sweep(now + Duration::from_secs(60));
    assert!(matches!(poll(99), Polled::Started));
}

#[test]
fn the_latest_deletes_are_kept_and_a_flush_concerns_every_key() {
    let (activity, get) = (Activity::default(), Get::new("k"));
    let from = (&get.sender(), Door::Resp);
    for number in 0..20_000 {
        activity.note_delete(
            from,
            b"del",
            &Key::new("default", format!("{number}").as_bytes()).unwrap(),
            RequestResult::Ok,
        );
    }
    activity.note_flush(from, "flushall", None, RequestResult::Ok);
    let find = |bucket: &str, key: &str| {
        let filter = Filter { bucket: Some(bucket.to_owned()), key: Some(key.into()), user: None };
        let found = ask(&activity, &Question::Deletes { filter, span_ms: u64::MAX, limit: 10 });
        Vec::from_iter(found.requests.into_iter().map(|request| request.words.concat()))
    };
    assert_eq!(find("default", "11000"), ["FLUSHALL", "DEL"]);
    assert_eq!(find("default", "0"), ["FLUSHALL"]);
    assert!(find("carts", "*").is_empty());
}
