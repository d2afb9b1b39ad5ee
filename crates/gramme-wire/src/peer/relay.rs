//! Encodes and decodes relay envelopes. Byte table: `docs/format/wire.md#relays`.

use super::field::{Field, enums, structs};
use super::messages::RELAY;
use super::source::Source;
use super::{decode, write_message};
use crate::frame::WireError;
use crate::message::{Message, Relay, Relayed};
use crate::outgoing::FrameWriter;

structs! {
    Relay { from, shard, to, content }
}

enums! {
    Relayed { 0 => Message(message), 1 => Probe { is_suspicious }, 2 => Echo { boot }, 3 => Unreachable, }
}

impl Field for Message {
    fn write(&self, w: &mut FrameWriter<'_>) {
        w.nested(|w| write_message(w, self));
    }

    fn read(r: &mut Source<'_>) -> Result<Message, WireError> {
        // Envelopes within envelopes could overflow the stack.
        r.nested(|r| if r.r.skip_if(RELAY) { Err(WireError::Malformed) } else { decode(r.buffer.clone()) })
    }
}
