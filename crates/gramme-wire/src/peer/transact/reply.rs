//! Encodes a [`Reply`] with its types intact, so that the door can render it in its client's RESP version.

use crate::frame::WireError;
use crate::outgoing::FrameWriter;
use crate::peer::field::{Field, read_list};
use crate::peer::source::Source;
use crate::resp::Reply;

impl Field for Reply {
    fn write(&self, w: &mut FrameWriter<'_>) {
        fn tagged(w: &mut FrameWriter<'_>, tag: u8, content: &impl Field) {
            w.u8(tag);
            content.write(w);
        }
        match self {
            Reply::Ok => w.u8(0),
            Reply::Null => w.u8(1),
            Reply::NoArray => w.u8(2),
            Reply::Integer(number) => tagged(w, 3, &((number << 1 ^ number >> 63) as u64)),
            Reply::Boolean(value) => tagged(w, 4, value),
            Reply::Double(number) => tagged(w, 5, &number.to_bits()),
            Reply::Simple(text) => tagged(w, 6, &(*text).to_owned()),
            Reply::Status(text) => tagged(w, 6, text),
            Reply::Value(value) => tagged(w, 7, value),
            Reply::Text(text) => tagged(w, 8, text),
            Reply::Verbatim(text) => tagged(w, 9, text),
            Reply::Array(items) => tagged(w, 10, items),
            Reply::Set(items) => tagged(w, 11, items),
            Reply::Push(items) => tagged(w, 12, items),
            Reply::Several(items) => tagged(w, 13, items),
            Reply::Map(pairs) => tagged(w, 14, pairs),
            Reply::Pairs(pairs) => tagged(w, 15, pairs),
            Reply::ByKey(pairs) => tagged(w, 16, pairs),
            Reply::Error(text) => tagged(w, 17, text),
            Reply::Unsupported(text) => tagged(w, 18, text),
            Reply::Failed(failure) => tagged(w, 19, failure),
            Reply::VerbatimWithFormat(all) => tagged(w, 20, all),
            Reply::BigNumber(digits) => tagged(w, 21, digits),
            Reply::Counted(_, reply) => Field::write(&**reply, w),
        }
    }

    fn read(r: &mut Source<'_>) -> Result<Reply, WireError> {
        read_nested(r, DEPTH_MAX)
    }
}

fn read_nested(r: &mut Source<'_>, depth: usize) -> Result<Reply, WireError> {
    let depth = depth.checked_sub(1).ok_or(WireError::Malformed)?;
    let items = |r: &mut Source<'_>| read_list(r, usize::MAX, |r| read_nested(r, depth));
    let pairs = |r: &mut Source<'_>| {
        read_list(r, usize::MAX, |r| Ok((read_nested(r, depth)?, read_nested(r, depth)?)))
    };
    Ok(match r.r.u8()? {
        0 => Reply::Ok,
        1 => Reply::Null,
        2 => Reply::NoArray,
        3 => Reply::Integer(u64::read(r).map(|zigzag| (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))?),
        4 => Reply::Boolean(Field::read(r)?),
        5 => Reply::Double(f64::from_bits(Field::read(r)?)),
        6 => Reply::Status(Field::read(r)?),
        7 => Reply::Value(Field::read(r)?),
        8 => Reply::Text(Field::read(r)?),
        9 => Reply::Verbatim(Field::read(r)?),
        10 => Reply::Array(items(r)?),
        11 => Reply::Set(items(r)?),
        12 => Reply::Push(items(r)?),
        13 => Reply::Several(items(r)?),
        14 => Reply::Map(pairs(r)?),
        15 => Reply::Pairs(pairs(r)?),
        16 => Reply::ByKey(pairs(r)?),
        17 => Reply::Error(Field::read(r)?),
        18 => Reply::Unsupported(Field::read(r)?),
        19 => Reply::Failed(Field::read(r)?),
        20 => Reply::VerbatimWithFormat(Field::read(r)?),
        21 => Reply::BigNumber(Field::read(r)?),
        _ => return Err(WireError::Malformed),
    })
}

/// The nesting limit. It is higher than the limit for a script's reply.
const DEPTH_MAX: usize = 128;
