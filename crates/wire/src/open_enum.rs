//! `open_enum!` declares enumerations that keep unknown codes when they are decoded.

/// Declares an enumeration that is encoded in four bytes.
///
/// Each variant has a code. Any other code is decoded as `Unknown(code)` and encoded unchanged. So
/// a `match` has to handle codes that only newer senders know.
macro_rules! open_enum {
    ($(#[$meta:meta])* pub enum $Name:ident {
        $($(#[$variant_meta:meta])* $Variant:ident = $code:literal,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $Name {
            $($(#[$variant_meta])* $Variant,)*
            /// A code without a variant, such as the null value of SBE.
            Unknown(i32),
        }

        impl $Name {
            /// The variant with this code.
            #[must_use]
            #[inline]
            pub const fn from_code(code: i32) -> Self {
                match code {
                    $($code => Self::$Variant,)*
                    _ => Self::Unknown(code),
                }
            }

            /// The encoded value.
            #[must_use]
            #[inline]
            pub const fn code(self) -> i32 {
                match self {
                    $(Self::$Variant => $code,)*
                    Self::Unknown(code) => code,
                }
            }
        }

        impl $crate::bytes::Field for $Name {
            const LENGTH: usize = 4;

            #[inline]
            fn load(reader: &mut $crate::bytes::Reader<'_>) -> Option<Self> {
                <i32 as $crate::bytes::Field>::load(reader).map(Self::from_code)
            }

            #[inline]
            fn store(
                self,
                writer: &mut $crate::bytes::Writer<'_>,
            ) -> Result<(), $crate::bytes::EncodeError> {
                writer.write(self.code())
            }
        }
    };
}

pub(crate) use open_enum;

#[cfg(test)]
mod tests {
    #![allow(unreachable_pub)] // The macro declares public items.

    use crate::bytes::{Reader, Writer};

    open_enum! {
        /// An enumeration with two codes.
        pub enum Direction {
            /// Code 0.
            In = 0,
            /// Code 1.
            Out = 1,
        }
    }

    #[test]
    fn an_unknown_code_survives_a_round_trip() {
        for code in [0, 1, 2, -1, i32::MIN, i32::MAX] {
            let direction = Direction::from_code(code);
            let mut buffer = [0; 4];
            Writer::new(&mut buffer).write(direction).unwrap();
            assert_eq!(buffer, code.to_le_bytes());
            assert_eq!(Reader::new(&buffer).read(), Ok(direction));
        }
        assert_eq!(Direction::from_code(1), Direction::Out);
        assert_eq!(Direction::from_code(7), Direction::Unknown(7));
    }
}
