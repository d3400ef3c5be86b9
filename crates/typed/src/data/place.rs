//! [`Place`]: tells which values certainly survive their encoding.

/// A level is at most two levels of an encoding, of which consumers read 128.
const PLAIN_LEVELS_MAX: u8 = 32;

/// Where in an event or a row a value is. A value is plain if it certainly comes back from there,
/// so that it need not be read back.
#[derive(Clone, Copy)]
pub struct Place {
    levels: u8,
    has_names: bool,
    /// Inside a tagged enum, where serde reads only simple values.
    pub(crate) is_buffered: bool,
    /// Directly inside a `Some`, where null would be read as `None`.
    pub(crate) is_optional: bool,
}

impl Place {
    pub(crate) const fn new(has_names: bool) -> Self {
        Self { levels: 0, has_names, is_buffered: false, is_optional: false }
    }

    /// The place of an item or a field; `None` if nothing is plain there.
    #[inline]
    #[must_use]
    pub fn nested(self) -> Option<Self> {
        let levels = self.levels + 1;
        (levels <= PLAIN_LEVELS_MAX).then_some(Self { levels, is_optional: false, ..self })
    }

    /// The same for an internally tagged enum.
    #[inline]
    #[must_use]
    pub fn buffered(self) -> Option<Self> {
        Self { is_buffered: true, ..self }.nested().filter(|it| it.has_names)
    }

    #[inline]
    pub(crate) const fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }
}
