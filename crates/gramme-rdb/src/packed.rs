//! The strings in which Redis packs several small elements: listpacks, ziplists, zipmaps and intsets.

use crate::Dialect;
use crate::Refusal::{self, Malformed};
use crate::source::Input;
use bytes::Bytes;

pub(crate) enum Item {
    Text(Bytes),
    Number(i64),
}

#[derive(Clone, Copy)]
pub(crate) enum Packing {
    Listpack,
    Ziplist,
    Zipmap,
    Intset,
}

/// The items that remain of a packed string.
#[derive(Clone)]
pub(crate) struct Packed {
    input: Input,
    packing: Packing,
    /// The size of an intset's items.
    width: u8,
    /// Whether a zipmap's next item is a value.
    is_at_value: bool,
}

impl Packed {
    pub(crate) fn new(packing: Packing, mut bytes: Bytes) -> Result<Packed, Refusal> {
        let total = bytes.len() as u64;
        if !matches!(packing, Packing::Intset) && bytes.split_off(bytes.len().saturating_sub(1)) != [END][..]
        {
            return Err(Malformed);
        }
        let mut input = Input(bytes);
        let first = match packing {
            Packing::Zipmap => input.byte()?.into(),
            _ => u64::from(u32::from_le_bytes(input.array()?)),
        };
        let is_sound = match packing {
            Packing::Zipmap => true,
            Packing::Listpack => input.take(2).is_ok() && first == total,
            Packing::Ziplist => input.take(6).is_ok() && first == total,
            Packing::Intset => {
                [2, 4, 8].contains(&first)
                    && 8 + first * u64::from(u32::from_le_bytes(input.array()?)) == total
            }
        };
        if is_sound {
            Ok(Packed { input, packing, width: first as u8, is_at_value: false })
        } else {
            Err(Malformed)
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.input.0.is_empty()
    }

    pub(crate) fn text(&mut self) -> Result<Bytes, Refusal> {
        Ok(match self.item()? {
            Item::Text(text) => text,
            Item::Number(number) => number.to_string().into(),
        })
    }

    pub(crate) fn number(&mut self) -> Result<i64, Refusal> {
        match self.item()? {
            Item::Text(_) => Err(Malformed),
            Item::Number(number) => Ok(number),
        }
    }

    fn item(&mut self) -> Result<Item, Refusal> {
        match self.packing {
            Packing::Listpack => listpack_item(&mut self.input),
            Packing::Ziplist => ziplist_item(&mut self.input),
            Packing::Zipmap => {
                self.is_at_value = !self.is_at_value;
                zipmap_item(&mut self.input, !self.is_at_value).map(Item::Text)
            }
            Packing::Intset => self.input.signed(self.width).map(Item::Number),
        }
    }
}

fn listpack_item(input: &mut Input) -> Result<Item, Refusal> {
    let before = input.0.len();
    let item = match input.byte()? {
        first @ ..0x80 => Item::Number(first.into()),
        first @ 0x80..0xc0 => Item::Text(input.take((first & 0x3f).into())?),
        first @ 0xc0..0xe0 => Item::Number((i16::from_be_bytes([first, input.byte()?]) << 3 >> 3).into()),
        first @ 0xe0..0xf0 => {
            let length = u16::from_be_bytes([first & 0x0f, input.byte()?]);
            Item::Text(input.take(length.into())?)
        }
        0xf0 => {
            let length = u32::from_le_bytes(input.array()?);
            Item::Text(input.take(length.into())?)
        }
        first @ 0xf1..=0xf4 => Item::Number(input.signed([2, 3, 4, 8][usize::from(first - 0xf1)])?),
        _ => return Err(Malformed),
    };
    let length = before - input.0.len();
    let is_padded = is_disputed(length) && input.0.first() == Some(&0);
    input.take(back_reference_width(length) as u64 + u64::from(is_padded)).map(|_| item)
}

fn ziplist_item(input: &mut Input) -> Result<Item, Refusal> {
    // The length of the previous item.
    if input.byte()? == 0xfe {
        input.take(4)?;
    }
    let length = match input.byte()? {
        first @ ..0x40 => first.into(),
        first @ 0x40..0x80 => u16::from_be_bytes([first & 0x3f, input.byte()?]).into(),
        0x80 => u32::from_be_bytes(input.array()?).into(),
        first @ 0xf1..=0xfd => return Ok(Item::Number((first - 0xf1).into())),
        first => {
            let widths = [(0xfe, 1), (0xc0, 2), (0xf0, 3), (0xd0, 4), (0xe0, 8)];
            let (_, width) = widths.into_iter().find(|(encoding, _)| *encoding == first).ok_or(Malformed)?;
            return input.signed(width).map(Item::Number);
        }
    };
    input.take(length).map(Item::Text)
}

/// A value may be followed by free bytes.
fn zipmap_item(input: &mut Input, is_value: bool) -> Result<Bytes, Refusal> {
    let length = match input.byte()? {
        0xfe => u32::from_le_bytes(input.array()?).into(),
        short => short.into(),
    };
    let free = if is_value { input.byte()? } else { 0 };
    let text = input.take(length)?;
    input.take(free.into()).map(|_| text)
}

/// Whether releases disagree on the size of the back reference of an item with this length.
fn is_disputed(length: usize) -> bool {
    [(1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1].contains(&length)
}

pub(crate) fn is_disputed_text(text: &[u8]) -> bool {
    is_disputed(LONG_HEADER_BYTES + text.len())
}

/// How many bytes it takes to store an item's length in groups of seven bits.
fn back_reference_width(length: usize) -> usize {
    (length.ilog2() / 7 + 1) as usize
}

/// A listpack that is being written.
pub(crate) struct Listpack {
    dialect: Dialect,
    items: Vec<u8>,
    count: usize,
}

impl Listpack {
    pub(crate) fn new(dialect: Dialect) -> Listpack {
        Listpack { dialect, items: Vec::new(), count: 0 }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn number(&mut self, number: i64) {
        match (u8::try_from(number), i16::try_from(number)) {
            (Ok(small @ ..0x80), _) => self.push(&[small], &[]),
            (_, Ok(short)) => self.push(&[0xf1], &short.to_le_bytes()),
            _ => self.push(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub(crate) fn text(&mut self, text: &[u8]) {
        match text.len() {
            length @ ..0x40 => self.push(&[0x80 | length as u8], text),
            length @ 0x40..0x1000 => self.push(&(0xe000 | length as u16).to_be_bytes(), text),
            length => self.push(&[&[0xf0], &(length as u32).to_le_bytes()[..]].concat(), text),
        }
    }

    fn push(&mut self, head: &[u8], body: &[u8]) {
        let length = head.len() + body.len();
        self.items.extend_from_slice(head);
        self.items.extend_from_slice(body);
        let is_padded = is_disputed(length) && !self.dialect.has_short_back_references;
        let width = back_reference_width(length) + usize::from(is_padded);
        self.items.extend(
            (0..width)
                .rev()
                .map(|group| (length >> (7 * group)) as u8 & 0x7f | u8::from(group + 1 < width) << 7),
        );
        self.count += 1;
    }

    /// Returns the listpack with the items of this one, and then those of `rest`.
    pub(crate) fn finish_with(self, rest: Listpack) -> Vec<u8> {
        let (total, count) =
            (7 + self.bytes() + rest.bytes(), u16::try_from(self.count + rest.count).unwrap_or(u16::MAX));
        [&(total as u32).to_le_bytes()[..], &count.to_le_bytes(), &self.items, &rest.items, &[END]].concat()
    }
}

const END: u8 = 0xff;
const LONG_HEADER_BYTES: usize = 5;
