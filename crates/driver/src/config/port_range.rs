//! The value of the options for the ports that the driver chooses.

use runtime::config::Setting;

/// An inclusive range of ports; two zeros leave the choice to the operating system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortRange {
    /// First port.
    pub low: u16,
    /// Last port.
    pub high: u16,
}

impl PortRange {
    /// The operating system chooses the port.
    pub const ANY: Self = Self { low: 0, high: 0 };

    /// Whether the operating system chooses the port.
    #[must_use]
    pub(crate) const fn is_any(self) -> bool {
        self.low == 0 && self.high == 0
    }
}

impl Setting for PortRange {
    fn parse(text: &str) -> Result<Self, String> {
        let mut parts = text.split_ascii_whitespace().map(str::parse);
        match (parts.next(), parts.next(), parts.next()) {
            (Some(Ok(low)), Some(Ok(high)), None) if low <= high => Ok(Self { low, high }),
            _ => Err("expected the first and the last port, as in 20000 20100".to_string()),
        }
    }

    fn show(&self) -> String {
        format!("{} {}", self.low, self.high)
    }
}
