//! The table of counters. Labels, metrics and docs/reference/counters.md follow from its rows.
//!
//! The sections here are those of whole parts. Each feature of a member declares its own section.

pub mod archive;
pub mod backup;
pub mod encryption;
pub mod member;
pub mod service;

use super::CounterTypeId;

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterRow {
    /// The type id in the counter's record.
    pub type_id: CounterTypeId,
    /// The beginning of the label.
    pub label: &'static str,
    /// Name without the prefix `coracle_`, or empty. With `_seconds`, the counter has nanoseconds.
    pub metric: &'static str,
    /// The text in docs/reference/counters.md.
    pub meaning: &'static str,
}

/// Declares a section of the table, and a constant for each of its rows. A row has the form
/// `NAME = type id, "label" => "metric";`, in which the metric is optional.
#[macro_export]
macro_rules! counters {
    ($vis:vis const $section:ident;
     $($(#[doc = $doc:literal])+ $name:ident = $id:expr, $label:literal $(=> $metric:literal)?;)+
    ) => {
        $($(#[doc = $doc])+ $vis const $name: &$crate::counters::table::CounterRow =
            &$crate::counters::table::CounterRow {
                type_id: $crate::counters::CounterTypeId($id),
                label: $label,
                metric: concat!($($metric)?),
                meaning: concat!($($doc),+).trim_ascii(),
            };)+
        /// All rows of this section.
        $vis const $section: &[&$crate::counters::table::CounterRow] = &[$($name),+];
    };
}
