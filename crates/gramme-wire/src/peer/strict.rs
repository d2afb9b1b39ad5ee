//! Encodes the messages and rows of strict buckets. Byte tables: `docs/format/strict.md`.

use super::field::{Field, enums, structs};
use super::source::Source;
use crate::frame::{HEADER_BYTES, WireError};
use crate::outgoing::FrameWriter;
use crate::strict::{
    Applied, AppliedRow, BucketRow, CopyPage, Description, FounderRow, Listing, LogEntry, LogId, Membership,
    Output, Page, Payload, RaftRequest, ReplicaId, ReplicaRow, Round, RowPage, RowValue, Served, SessionRow,
    Stage, StrictCall, StrictReply, StrictRequest, Submission, Ticket, Vote, Work,
};
use crate::transact::{Entry, LedgerRow};
use bytes::{Bytes, BytesMut};
use gramme_core::codec::{checksum32, unseal};

structs! {
    ReplicaId { node, disk }
    Vote { term, candidate, is_committed }
    LogId { term, index }
    Membership { voters, learners }
    LogEntry { id, payload }
    Round { base, removed_prefixes, rows }
    Applied { last, membership_id, membership }
    CopyPage { copy, index, kind, page }
    RowPage { after, rows, has_more }
    Ticket { session, number, floor }
    Description { id, last, is_voter, is_fit, has_damaged_rows, leader, applied, bucket }
    StrictCall { incarnation, request }
    Listing { partition, prefix, after, keys_max, has_values }
    Page { entries, next_after, now_ms }
    ReplicaRow { id, incarnation, vote, purged }
    FounderRow { loss }
    BucketRow { stage, keys, bytes, horizon }
    AppliedRow { applied, copied }
    SessionRow { floor, results }
}

enums! {
    Payload { 0 => Blank, 1 => Round(round), 2 => Membership(membership), }
    StrictRequest {
        1 => Raft { to, request },
        2 => Copy { to, page },
        3 => Describe,
        4 => Submit { submission, may_relay },
        5 => Fetch { prefix, after, rows_max },
        6 => Prepare,
        7 => CheckEmpty { regions },
        8 => Script { kill },
    }
    RaftRequest {
        1 => Append { vote, previous, entries, committed },
        2 => Vote { vote, last, is_pre_vote, transferred_from },
        3 => Transfer { vote, successor, last },
        4 => Install { vote, applied },
    }
    Submission { 1 => OpenSession, 2 => Read(work), 3 => Write(ticket, work), 4 => ReadWithVote(follower, vote, work), }
    Work {
        1 => Run(run),
        2 => Get(key),
        3 => Put(put),
        4 => Watch(key, tag),
        5 => List(listing),
        6 => Confirm(index),
        7 => Inspect,
        8 => Close,
        9 => AwaitRegions { index, regions },
        10 => Feed(request),
    }
    StrictReply {
        1 => Appended(matched),
        2 => Conflict { previous, samples },
        3 => HigherVote(vote),
        4 => Voted { vote, is_granted, last },
        5 => Transferred,
        6 => Installed(vote),
        7 => Copied { is_complete },
        8 => Described(description),
        9 => Served { leader, result },
        10 => Fetched { content_index, page },
        11 => Prepared(id),
        12 => Stopped,
        13 => Checked { is_empty },
        14 => Script { running_ms },
    }
    Served { 1 => Opened(session), 2 => Done(result), 3 => UnknownSession, }
    Output {
        1 => Ran(ran, taken),
        2 => Found { record, now_ms },
        3 => Written { dot, sum },
        4 => Number(number),
        5 => Listed(page),
        6 => State(bucket, index),
        7 => Feed(reply),
    }
    Stage {
        1 => Waiting,
        2 => Copying { partition, after, unfinished },
        3 => Cleaning(partition),
        4 => Open,
        5 => Closed,
    }
}

macro_rules! row_values {
    ($($name:ident),*) => {$(
        impl RowValue for $name {
            fn encode(&self) -> Bytes {
                encode_row(|w| self.write(w))
            }

            fn decode(bytes: &Bytes) -> Result<Self, WireError> {
                let mut r = Source { r: unseal(bytes, ROW_VERSION)?, buffer: bytes };
                let value = $name::read(&mut r)?;
                r.r.end()?;
                Ok(value)
            }
        }
    )*};
}

row_values!(LogEntry, ReplicaRow, AppliedRow, SessionRow, FounderRow, BucketRow, LedgerRow, Entry);

fn encode_row(write: impl FnOnce(&mut FrameWriter<'_>)) -> Bytes {
    let mut out = BytesMut::with_capacity(128);
    let mut w = FrameWriter::begin(&mut out, usize::MAX);
    w.u8(ROW_VERSION);
    write(&mut w);
    let sum = checksum32(&out[HEADER_BYTES..]);
    out.extend_from_slice(&sum.to_le_bytes());
    out.freeze().slice(HEADER_BYTES..)
}

const ROW_VERSION: u8 = 1;
