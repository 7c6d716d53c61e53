//! The table in which a service says how nodes must treat each of its commands.
//!
//! Invariant: every command has a row with every property, or the service does not compile.

/// Makes a method of each column, so that asking for one property computes no other. A row is a variant's pattern, and
/// then what `grows`, `repeatable`, `waits` and `weight` return for it.
macro_rules! properties {
    ($name:ident, {
        $($variant:ident $({ $($fields:tt)* })? $(($($inner:tt)*))?
            => $grows:expr, $repeatable:expr, $waits:expr, $weight:expr;)*
    }) => {
        #[allow(unused_variables, reason = "a row binds the fields that any of its columns needs")]
        impl $name {
            /// True if the state may need more room afterwards: see [`crate::Command::grows`].
            #[must_use]
            pub const fn grows(&self) -> bool {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($($inner)*))? => $grows,)*
                }
            }

            /// True if doing it twice leaves the same state as doing it once.
            #[must_use]
            pub fn repeatable(&self) -> bool {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($($inner)*))? => $repeatable,)*
                }
            }

            /// The request that may have to wait because of it.
            #[must_use]
            pub const fn waits(&self) -> Option<($crate::SessionId, $crate::Serial)> {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($($inner)*))? => $waits,)*
                }
            }

            /// About how many bytes its parts of no fixed length take in a log entry, the bodies among them.
            #[must_use]
            pub fn weight(&self) -> usize {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($($inner)*))? => $weight,)*
                }
            }
        }
    };
}
pub(crate) use properties;
