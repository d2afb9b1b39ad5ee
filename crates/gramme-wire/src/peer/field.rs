//! The [`Field`] trait, which encodes the types in all messages. A struct is encoded as its fields in order, and an enum as a tag byte
//! followed by the variant's fields. In the macros, `field as Encoding` names a type that encodes this field in its place.

use super::source::Source;
use crate::frame::WireError;
use crate::outgoing::FrameWriter;
use std::sync::Arc;

pub(super) trait Field: Sized {
    fn write(&self, w: &mut FrameWriter<'_>);
    fn read(r: &mut Source<'_>) -> Result<Self, WireError>;
}

/// An enum whose tag can stand apart from its fields.
pub(super) trait Tagged: Sized {
    fn tag(&self) -> u8;
    fn write_fields(&self, w: &mut FrameWriter<'_>);
    /// Returns `None` if no variant has this tag.
    fn read_fields(r: &mut Source<'_>, tag: u8) -> Result<Option<Self>, WireError>;
}

/// Implements [`Field`] for structs, from the order of their fields.
macro_rules! structs {
    ($($name:ident { $($field:tt $(as $encoding:ty)?),* })*) => {$(
        impl Field for $name {
            fn write(&self, w: &mut FrameWriter<'_>) {
                $($crate::peer::field::encoded!($($encoding)?; write(&self.$field, w));)*
            }

            fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
                Ok(Self { $($field: $crate::peer::field::encoded!($($encoding)?; read(r))?),* })
            }
        }
    )*};
}

/// Implements [`Tagged`] and [`Field`] for enums, given each variant's tag byte and the order of its fields.
macro_rules! enums {
    ($($name:ident {
        $($tag:literal => $variant:ident $(($($item:ident),*))? $({ $($field:ident $(as $encoding:ty)?),* })?,)*
    })*) => {$(
        #[allow(unused_variables, reason = "some enums have no fields")]
        impl $crate::peer::field::Tagged for $name {
            fn tag(&self) -> u8 {
                match self {
                    $($name::$variant { .. } => $tag,)*
                }
            }

            fn write_fields(&self, w: &mut FrameWriter<'_>) {
                match self {$(
                    $name::$variant $(($($item),*))? $({ $($field),* })? => {
                        $($($item.write(w);)*)?
                        $($($crate::peer::field::encoded!($($encoding)?; write($field, w));)*)?
                    }
                )*}
            }

            fn read_fields(r: &mut Source<'_>, tag: u8) -> Result<Option<Self>, WireError> {
                Ok(Some(match tag {
                    $($tag => {
                        $($(let $item = Field::read(r)?;)*)?
                        $($(let $field = $crate::peer::field::encoded!($($encoding)?; read(r))?;)*)?
                        $name::$variant $(($($item),*))? $({ $($field),* })?
                    })*
                    _ => return Ok(None),
                }))
            }
        }

        impl Field for $name {
            fn write(&self, w: &mut FrameWriter<'_>) {
                w.u8($crate::peer::field::Tagged::tag(self));
                $crate::peer::field::Tagged::write_fields(self, w);
            }

            fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
                let tag = r.r.u8()?;
                $crate::peer::field::Tagged::read_fields(r, tag)?.ok_or(WireError::Malformed)
            }
        }
    )*};
}

/// Calls `write` or `read` of the given encoding, or else of the field's own type.
macro_rules! encoded {
    (; $function:ident $arguments:tt) => { Field::$function $arguments };
    ($encoding:ty; $function:ident $arguments:tt) => { <$encoding>::$function $arguments };
}

pub(super) use {encoded, enums, structs};

/// The encoding of a list that is refused if it has more than `ITEMS` items.
pub(super) struct Max<const ITEMS: usize>;

impl<const ITEMS: usize> Max<ITEMS> {
    pub(super) fn write<T: Field>(items: &[T], w: &mut FrameWriter<'_>) {
        w.varint(items.len() as u64);
        items.iter().for_each(|item| item.write(w));
    }

    pub(super) fn read<T: Field>(r: &mut Source<'_>) -> Result<Vec<T>, WireError> {
        read_list(r, ITEMS, T::read)
    }
}

/// A list that only the frame's size limits.
pub(super) type List = Max<{ usize::MAX }>;

/// The encoding of an enum within its own variant `TAG`. It must be another variant, since unlimited nesting could overflow the stack.
pub(super) struct NotNested<const TAG: u8>;

impl<const TAG: u8> NotNested<TAG> {
    pub(super) fn write(inner: &impl Field, w: &mut FrameWriter<'_>) {
        inner.write(w);
    }

    pub(super) fn read<T: Field>(r: &mut Source<'_>) -> Result<T, WireError> {
        if r.r.skip_if(TAG) { Err(WireError::Malformed) } else { T::read(r) }
    }
}

impl Field for () {
    fn write(&self, _: &mut FrameWriter<'_>) {}

    fn read(_: &mut Source<'_>) -> Result<Self, WireError> {
        Ok(())
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.is_some().write(w);
        self.iter().for_each(|value| value.write(w));
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        r.r.flag()?.then(|| T::read(r)).transpose()
    }
}

impl<T: Field, E: Field> Field for Result<T, E> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.is_err().write(w);
        match self {
            Ok(value) => value.write(w),
            Err(error) => error.write(w),
        }
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        Ok(if r.r.flag()? { Err(E::read(r)?) } else { Ok(T::read(r)?) })
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        List::write(self, w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        List::read(r)
    }
}

impl<T: Field> Field for Box<[T]> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        List::write(self, w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        List::read(r).map(Vec::into_boxed_slice)
    }
}

/// Reads a count of at most `max`, and that many items. It does not trust the count for preallocation.
pub(super) fn read_list<T>(
    r: &mut Source<'_>,
    max: usize,
    mut read: impl FnMut(&mut Source<'_>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    let count = r.r.count(max.min(r.r.remaining()))?;
    let mut items = Vec::with_capacity(
        count.min(PREALLOCATED_BYTES_MAX / size_of::<T>().max(1)).min(r.r.remaining() / 16 + 8),
    );
    for _ in 0..count {
        items.push(read(r)?);
    }
    Ok(items)
}

const PREALLOCATED_BYTES_MAX: usize = 32 << 10;

impl<T: Field> Field for Box<T> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        (**self).write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        T::read(r).map(Box::new)
    }
}

impl<T: Field> Field for Arc<T> {
    fn write(&self, w: &mut FrameWriter<'_>) {
        (**self).write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        T::read(r).map(Arc::new)
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.0.write(w);
        self.1.write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        Ok((A::read(r)?, B::read(r)?))
    }
}

impl<A: Field, B: Field, C: Field> Field for (A, B, C) {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.0.write(w);
        self.1.write(w);
        self.2.write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Self, WireError> {
        Ok((A::read(r)?, B::read(r)?, C::read(r)?))
    }
}
