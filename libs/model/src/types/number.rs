//! Numbers that are types of their own: ids and counters that are given in ascending order.
//!
//! Invariant: one is encoded as the number in it.

/// No counter gets as far. A snapshot with a higher one is refused: at the end of its range, a counter would give the
/// same number twice.
pub(crate) const LAST_COUNT: u64 = u64::MAX >> 2;

/// Makes such a type, with the number after each, and its encoding.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl $name {
            /// The one after this.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }

        impl $crate::codec::Encode for $name {
            fn encode_into(&self, out: &mut dyn $crate::codec::Sink) {
                self.0.encode_into(out);
            }
        }

        impl $crate::codec::Decode for $name {
            fn decode_from(
                input: &mut $crate::codec::Reader<'_>,
            ) -> Result<Self, $crate::codec::DecodeError> {
                $crate::codec::Decode::decode_from(input).map(Self)
            }
        }
    };
}
pub(crate) use number;
