//! Tests the encoding of the messages and rows of strict buckets.

use crate::common::{assert_golden, damage, golden};
use gramme_core::collection::Kind;
use gramme_core::{Content, Dot, Incarnation, Key, NodeId, PartitionId, RegionId, RequestId};
use gramme_wire::resp::Reply;
use gramme_wire::strict::{
    Applied, AppliedRow, BucketRow, CopyPage, Description, FounderRow, Listing, LogEntry, LogId, Membership,
    Output, Page, Payload, RaftRequest, ReplicaId, ReplicaRow, Round, RowPage, RowValue, Served, SessionRow,
    Stage, StrictCall, StrictReply, StrictRequest, Submission, Ticket, Vote, Work, WorkResult,
};
use gramme_wire::transact::{Command, End, Ran, Run, Taken};
use gramme_wire::{Body, Failure, Message, PeerReply, PeerRequest, Put, Reason, RegionCall, RegionRequest};
use std::fmt::Debug;
use std::sync::Arc;

const A: ReplicaId = ReplicaId { node: NodeId(1), disk: 300 };
const B: ReplicaId = ReplicaId { node: NodeId(2), disk: 0 };
const VOTE: Vote = Vote { term: 4, candidate: A, is_committed: true };
const ID: LogId = LogId { term: 3, index: 200 };

fn applied() -> Applied {
    let membership = Membership { voters: vec![vec![A], vec![A, B]], learners: vec![ReplicaId::default()] };
    Applied { last: Some(ID), membership_id: Some(LogId { term: 1, index: 0 }), membership }
}

fn entries() -> Vec<LogEntry> {
    let round = Round {
        base: 199,
        removed_prefixes: vec!["prefix".into()],
        rows: vec![("set".into(), Some("value".into())), ("removed".into(), None)],
    };
    let payloads =
        [Payload::Round(Arc::new(round)), Payload::Blank, Payload::Membership(applied().membership)];
    payloads.into_iter().map(|payload| LogEntry { id: ID, payload }).collect()
}

fn key() -> Key {
    Key::new("locks", b"k").unwrap()
}

fn bucket(stage: Stage) -> BucketRow {
    BucketRow { stage, keys: 3, bytes: 300, horizon: gramme_core::Dot::new(gramme_core::Incarnation(7), 2) }
}

fn results() -> [WorkResult; 2] {
    let taken = Taken { key: key(), kind: Kind::List, elements: vec![("name".into(), "item".into())] };
    [
        Ok(Output::Ran(Ran::new(vec![Reply::Integer(1)], End::Complete), Some(taken))),
        Err(Box::new(Failure::not_applied(Reason::Strict("why".to_owned())))),
    ]
}

fn row_page() -> RowPage {
    RowPage { after: Some("after".into()), rows: vec![("row".into(), "value".into())], has_more: true }
}

fn requests() -> Vec<(&'static str, StrictRequest)> {
    let raft = |request| StrictRequest::Raft { to: B, request };
    let submit = |submission| StrictRequest::Submit { submission, may_relay: true };
    let run =
        Work::Run(Arc::new(Run { ..Run::pipeline(vec![Command::new(1, vec!["INCR".into(), "k".into()])]) }));
    let (read, ticket) = (|work| submit(Submission::Read(work)), Ticket { session: 5, number: 9, floor: 7 });
    let put = Work::Put(Arc::new(Put::new(key(), Content::Value("v".into()), RequestId(8))));
    let listing = Listing {
        partition: PartitionId(3),
        prefix: "p".into(),
        after: Some("pa".into()),
        keys_max: 9,
        has_values: true,
    };
    let page = CopyPage { copy: 77, index: 200, kind: 0x11, page: row_page() };
    let (vote, last) = (VOTE, Some(ID));
    vec![
        ("append", raft(RaftRequest::Append { vote, previous: last, entries: entries(), committed: None })),
        ("vote", raft(RaftRequest::Vote { vote, last, is_pre_vote: false, transferred_from: Some(VOTE) })),
        ("transfer", raft(RaftRequest::Transfer { vote, successor: B, last })),
        ("install", raft(RaftRequest::Install { vote, applied: applied() })),
        ("copy", StrictRequest::Copy { to: B, page }),
        ("fetch", StrictRequest::Fetch { prefix: "prefix".into(), after: None, rows_max: 1 }),
        ("describe", StrictRequest::Describe),
        ("open_session", submit(Submission::OpenSession)),
        ("prepare", StrictRequest::Prepare),
        ("read", read(run.clone())),
        ("get", read(Work::Get(key()))),
        ("watch", read(Work::Watch(key(), 77))),
        ("list", read(Work::List(listing))),
        ("confirm", read(Work::Confirm(200))),
        ("inspect", read(Work::Inspect)),
        ("read_with_vote", submit(Submission::ReadWithVote(VOTE.candidate, VOTE, Work::Inspect))),
        ("write", submit(Submission::Write(ticket, run))),
        ("put", submit(Submission::Write(ticket, put))),
        ("close", submit(Submission::Write(ticket, Work::Close))),
        ("await_regions", read(Work::AwaitRegions { index: 200, regions: 1 })),
        ("check_empty", StrictRequest::CheckEmpty { regions: vec![RegionId(1), RegionId(2)] }),
        ("feed", read(Work::Feed(Box::new(crate::feed::page_request(gramme_wire::feed::Start::AtOnce))))),
        ("kill_script", StrictRequest::Script { kill: true }),
    ]
}

fn replies() -> Vec<(&'static str, StrictReply)> {
    let served = |result| StrictReply::Served { leader: A.node, result };
    let description = Description {
        id: A,
        last: Some(ID),
        is_voter: true,
        is_fit: false,
        has_damaged_rows: true,
        leader: Some(B),
        applied: applied(),
        bucket: Some(bucket(Stage::Open)),
    };
    let ([ran, failed], done) = (results(), |output| served(Served::Done(Ok(output))));
    let page = Page { entries: vec![("k".into(), "record".into())], next_after: Some("k".into()), now_ms: 9 };
    vec![
        ("appended", StrictReply::Appended(Some(ID))),
        ("conflict", StrictReply::Conflict { previous: ID, samples: Some(vec![ID]) }),
        ("higher_vote", StrictReply::HigherVote(VOTE)),
        ("voted", StrictReply::Voted { vote: VOTE, is_granted: true, last: None }),
        ("transferred", StrictReply::Transferred),
        ("installed", StrictReply::Installed(VOTE)),
        ("copied", StrictReply::Copied { is_complete: true }),
        ("described", StrictReply::Described(Some(description))),
        ("fetched", StrictReply::Fetched { content_index: 200, page: row_page() }),
        ("opened", served(Served::Opened(5))),
        ("prepared", StrictReply::Prepared(A)),
        ("stopped", StrictReply::Stopped),
        ("checked", StrictReply::Checked { is_empty: true }),
        ("ran", served(Served::Done(ran))),
        ("failed", served(Served::Done(failed))),
        ("found", done(Output::Found { record: "record".into(), now_ms: 9 })),
        ("written", done(Output::Written { dot: Dot::new(Incarnation(6), 200), sum: Some(-2) })),
        ("number", done(Output::Number(2))),
        ("listed", done(Output::Listed(page))),
        ("state", done(Output::State(bucket(Stage::Closed), 200))),
        ("unknown_session", served(Served::UnknownSession)),
        ("fed", done(Output::Feed(Box::new(gramme_wire::feed::FeedReply::Gap)))),
        ("script", StrictReply::Script { running_ms: Some(300) }),
    ]
}

fn messages() -> Vec<(&'static str, Message)> {
    let message = |body: Body| Message {
        correlation: 7,
        partition: PartitionId(0x8001),
        remaining_us: 1000,
        sent_ns: 9,
        body,
    };
    let call = |request| PeerRequest::Strict(Box::new(StrictCall { incarnation: Incarnation(6), request }));
    let requests = requests().into_iter().map(|(name, request)| (name, call(request).into()));
    let replies =
        replies().into_iter().map(|(name, reply)| (name, PeerReply::Strict(Box::new(reply)).into()));
    let request = RegionRequest::Strict(Box::new(StrictCall {
        incarnation: Incarnation(6),
        request: StrictRequest::Describe,
    }));
    let region = PeerRequest::Region(Box::new(RegionCall {
        from: RegionId(1),
        to: RegionId(2),
        reply_to: "a:1".into(),
        request,
    }));
    requests
        .chain(replies)
        .chain([("to_region", region.into())])
        .map(|(name, body)| (name, message(body)))
        .collect()
}

#[test]
fn every_message_about_strict_buckets_keeps_its_bytes() {
    assert_golden("strict.txt", &messages());
}

#[test]
fn damaged_messages_about_strict_buckets() {
    damage(&messages());
}

#[test]
fn every_row_of_a_strict_bucket_keeps_its_bytes_and_shows_any_flipped_bit() {
    let session = SessionRow { floor: 7, results: (7..).zip(results()).collect() };
    let copying =
        Stage::Copying { partition: PartitionId(3), after: Some("k".into()), unfinished: Some("p".into()) };
    let current = [
        checked_row(
            "replica",
            &ReplicaRow { id: A, incarnation: Incarnation(6), vote: Some(VOTE), purged: Some(ID) },
        ),
        checked_row("applied", &AppliedRow { applied: applied(), copied: 150 }),
        checked_row("entry", &entries()[0]),
        checked_row("session", &session),
        checked_row("founder", &FounderRow { loss: Some("loss".into()) }),
        checked_row("waiting", &bucket(Stage::Waiting)),
        checked_row("copying", &bucket(copying)),
        checked_row("cleaning", &bucket(Stage::Cleaning(PartitionId(3)))),
    ];
    golden("strict_rows.txt", &current);
}

pub(crate) fn checked_row<T: RowValue + Debug + PartialEq>(name: &str, value: &T) -> (String, Vec<u8>) {
    let bytes = value.encode();
    assert_eq!(T::decode(&bytes).as_ref(), Ok(value), "{name}");
    for bit in 0..8 * bytes.len() {
        let mut damaged = bytes.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(T::decode(&damaged.into()).is_err(), "{name}, bit {bit}");
    }
    (name.to_owned(), bytes.to_vec())
}
