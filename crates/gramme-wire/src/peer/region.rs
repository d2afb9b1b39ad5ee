//! Encodes the messages between regions.

use super::field::{Field, enums, structs};
use super::source::Source;
use crate::frame::WireError;
use crate::message::{
    Greeting, Overwritten, PartitionReport, RegionCall, RegionReply, RegionRequest, SurveyReport,
};
use crate::outgoing::FrameWriter;
use crate::pubsub::Subject;
use gramme_core::region::rules::Report;

structs! {
    RegionCall { from, to, reply_to, request }
    Greeting { known, description, is_linked, settings, time_ms, members_up }
    PartitionReport { partition, digest, homes, seen, frontier, behind, closed }
    Report { all, any }
    SurveyReport { node, home, live, seen, ends }
    Overwritten { key, clock, writes }
}

enums! {
    RegionRequest {
        1 => Greet { known, description },
        2 => Settings(versions),
        3 => Compare { digests },
        4 => Push { records, sender_frontier, overwritten, deltas },
        5 => Pull { seen },
        6 => PullMore { session, after },
        7 => Fetch { key, state, wanted },
        8 => Verify { frontier, siblings, root },
        9 => Read { key, min, needs_all_homes },
        10 => Ends,
        11 => Survey { about, regions },
        12 => Freeze { incarnation, set, regions },
        13 => Run { id, expires_ms, run },
        14 => Publish { messages },
        15 => IsFilled,
        16 => Overwritten(overwritten),
        25 => Received { id },
        26 => LastUsed { keys },
        27 => Strict(call),
    }
    Subject { 0 => Channel, 1 => Pattern, 2 => ShardChannel, }
    RegionReply {
        1 => Greeted(greeting),
        3 => Compared { shards, linked, unanswered, reports },
        4 => Pushed { shards, is_stored },
        8 => Verified { lacking, tree },
        10 => Ends { ends },
        11 => Surveyed { reports },
        13 => Ran { taken, ran },
    }
}
