#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Kind {
    BUY = 0x0_u8,
    SELL = 0x1_u8,
    CANCEL = 0x2_u8,
    TRADE = 0x3_u8,
    #[default]
    NullVal = 0xff_u8,
}
impl From<u8> for Kind {
    #[inline]
    fn from(v: u8) -> Self {
        match v {
            0x0_u8 => Self::BUY,
            0x1_u8 => Self::SELL,
            0x2_u8 => Self::CANCEL,
            0x3_u8 => Self::TRADE,
            _ => Self::NullVal,
        }
    }
}
