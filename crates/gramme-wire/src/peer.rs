//! Encodes and decodes a [`Message`]. Byte table of every variant: `docs/format/wire.md`.
//!
//! A body is a fixed prefix (tag, partition, correlation, times), then the fields of its variant. A decoder skips any bytes after the last
//! field that it knows, so a newer release can append fields. If older releases must not ignore a new field, the newer one marks the frame
//! as critical.
//!
//! Decoding does not copy keys, values or records: they are slices of the frame. The decoder's allocations are bounded by the size of the
//! input, and it never panics.

mod client;
mod feed;
mod field;
mod messages;
mod primitives;
mod region;
mod relay;
mod snapshot;
mod source;
mod strict;
mod transact;

use field::Tagged;
use source::Source;

use crate::frame::{Kind, WireError};
use crate::message::{Body, Message, PeerReply, PeerRequest};
use crate::outgoing::{FrameWriter, Outgoing};
use bytes::{Bytes, BytesMut};
use gramme_core::PartitionId;
use gramme_core::codec::Reader;

/// Appends the message as one frame, copying its values. `Err(TooLarge)` appends nothing.
pub fn encode(message: &Message, out: &mut BytesMut) -> Result<(), WireError> {
    let mut w = FrameWriter::begin(out, usize::MAX);
    write_message(&mut w, message);
    w.end(Kind::Message).map(|_| ())
}

/// Appends the message as one frame, sharing large values. `Err(TooLarge)` appends nothing.
pub fn queue(message: &Message, out: &mut Outgoing) -> Result<(), WireError> {
    out.put_frame(Kind::Message, |w| write_message(w, message))
}

/// Reads the body of a frame of kind [`Kind::Message`]; keys, values and records are slices of it.
pub fn decode(body: Bytes) -> Result<Message, WireError> {
    let mut r = Source { r: Reader::new(&body), buffer: &body };
    let tag = r.r.u8()?;
    let partition = PartitionId(r.u16()?);
    let correlation = r.r.u64()?;
    let remaining_us = r.r.u32()?;
    let sent_ns = r.r.u64()?;
    let body = match PeerReply::read_fields(&mut r, tag)? {
        Some(reply) => Body::Reply(reply),
        None => Body::Request(PeerRequest::read_fields(&mut r, tag)?.ok_or(WireError::UnknownMessage(tag))?),
    };
    Ok(Message { correlation, partition, remaining_us, sent_ns, body })
}

fn write_message(w: &mut FrameWriter<'_>, message: &Message) {
    w.u8(match &message.body {
        Body::Request(request) => request.tag(),
        Body::Reply(reply) => reply.tag(),
    });
    w.u16(message.partition.0);
    w.u64(message.correlation);
    w.u32(message.remaining_us);
    w.u64(message.sent_ns);
    match &message.body {
        Body::Request(request) => request.write_fields(w),
        Body::Reply(reply) => reply.write_fields(w),
    }
}
