//! Reads orders from a file of exchange events, or generates them from a seed.
//!
//! A line of a file is `<time in ms> <event> <JSON>`. Only these events are used:
//!
//! - `order_created` places a limit order.
//! - `order_deleted` cancels the order if its `amount`, the open volume, is above 0. Otherwise the
//!   order has traded in full, and the line is skipped.
//! - `trade` is only counted, so that the trades of the exchange can be compared with those of the
//!   order book.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use order_book::book::Side;
pub(crate) use order_book::command::Command as Request;
use serde_json::Value;

/// Prices and volumes are integers in units of 1e-8. A price or volume of 1 has this many units.
pub(crate) const UNITS: i64 = 100_000_000;

/// Orders of an exchange, or generated ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Orders {
    /// Orders and cancels, in the order in which they are sent.
    pub(crate) requests: Vec<Request>,
    /// Number of trades in the file; 0 for generated orders.
    pub(crate) trades_reported: usize,
    /// Volume of these trades, in units of 1e-8.
    pub(crate) volume_reported: i64,
}

impl Orders {
    /// How many of the requests place orders.
    #[must_use]
    pub(crate) fn placed(&self) -> usize {
        self.requests.iter().filter(|request| matches!(request, Request::Place { .. })).count()
    }
}

/// Why orders could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OrdersError {
    /// The file could not be read or unpacked.
    #[error("{path}: {cause}")]
    File {
        path: String,
        /// Error of the system or of the decompressor.
        cause: std::io::Error,
    },
    /// A line is invalid.
    #[error("{path}, line {line}: {cause}")]
    Line {
        path: String,
        /// Line number, from 1.
        line: usize,
        cause: String,
    },
    /// The file contains no orders.
    #[error("{path}: the file contains no orders")]
    Empty { path: String },
}

/// Reads a file of exchange events, plain or compressed with xz (recognised by its first bytes).
///
/// # Errors
/// See [`OrdersError`].
pub(crate) fn read(path: &Path) -> Result<Orders, OrdersError> {
    let path_text = path.display().to_string();
    let file_error = |cause| OrdersError::File { path: path_text.clone(), cause };
    let mut file = BufReader::new(std::fs::File::open(path).map_err(file_error)?);
    let is_compressed = file.fill_buf().map_err(file_error)?.starts_with(b"\xfd7zXZ\0");
    // `true`: the file may consist of several xz streams.
    let text: Box<dyn Read> = if is_compressed {
        Box::new(lzma_rust2::XzReader::new(file, true))
    } else {
        Box::new(file)
    };
    let mut orders = Orders::default();
    for (index, line) in BufReader::new(text).lines().enumerate() {
        let line = line.map_err(file_error)?;
        add_line(&mut orders, &line).map_err(|cause| OrdersError::Line {
            path: path_text.clone(),
            line: index + 1,
            cause,
        })?;
    }
    if orders.requests.is_empty() {
        Err(OrdersError::Empty { path: path_text })
    } else {
        Ok(orders)
    }
}

/// Adds the event of a line to `orders`. Skips empty lines and events that are not used.
fn add_line(orders: &mut Orders, line: &str) -> Result<(), String> {
    if line.trim().is_empty() {
        return Ok(());
    }
    let mut parts = line.splitn(3, ' ');
    let (time, event, body) = (parts.next(), parts.next(), parts.next());
    time.and_then(|time| time.parse::<u64>().ok())
        .ok_or("expected a time in ms at the beginning")?;
    let event = event.ok_or("expected an event after the time")?;
    if !matches!(event, "order_created" | "order_deleted" | "trade") {
        return Ok(());
    }
    let body: Value = serde_json::from_str(body.ok_or("expected JSON after the event")?)
        .map_err(|error| format!("invalid JSON: {error}"))?;
    let amount = units(&body, "amount")?;
    if event == "trade" {
        orders.trades_reported += 1;
        orders.volume_reported = orders.volume_reported.saturating_add(amount);
        return Ok(());
    }
    let id = body["id"].as_u64().ok_or("id: expected a number")?;
    if event == "order_created" {
        let side = match body["order_type"].as_u64() {
            Some(0) => Side::Buy,
            Some(1) => Side::Sell,
            _ => return Err("order_type: expected 0 or 1".into()),
        };
        let price = units(&body, "price")?;
        orders.requests.push(Request::Place { id, side, price, amount });
    } else if amount > 0 {
        orders.requests.push(Request::Cancel { id });
    }
    Ok(())
}

/// Reads the number in a field, in units of 1e-8. A number in quotes is read exactly. A number
/// without quotes is rounded to the nearest unit, because the JSON parser has converted it to
/// binary floating point.
fn units(body: &Value, field: &str) -> Result<i64, String> {
    match &body[field] {
        Value::String(text) => parse_units(text),
        #[allow(clippy::cast_possible_truncation)] // Saturates only far above any real volume.
        Value::Number(number) => number.as_f64().map(|value| (value * UNITS as f64).round() as i64),
        _ => return Err(format!("{field}: expected a number")),
    }
    .ok_or_else(|| format!("{field}={}: expected a number with at most 8 decimals", body[field]))
}

fn parse_units(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if fraction.len() > 8 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction: i64 = format!("{fraction:0<8}").parse().ok()?;
    // -0.5 is negative too, although its whole part is 0.
    let negative = whole.starts_with('-');
    let whole: i64 = whole.parse::<i64>().ok()?.checked_mul(UNITS)?;
    whole.checked_add(if negative { -fraction } else { fraction })
}

/// Generates endless orders and cancels around a price that changes at random.
pub(crate) struct Generator {
    /// State of the random number generator.
    state: u64,
    next_id: u64,
    mid_price: i64,
    /// Ids of the orders that were not cancelled. Some may have traded in full.
    resting: Vec<u64>,
}

impl Generator {
    /// The same seed generates the same orders.
    #[must_use]
    pub(crate) fn new(seed: u64) -> Self {
        Self { state: seed, next_id: 1, mid_price: 236 * UNITS, resting: Vec::new() }
    }

    /// Returns a random number from 0 to `bound` - 1, with the generator `SplitMix64`.
    fn random_below(&mut self, bound: u64) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((u128::from(z ^ (z >> 31)) * u128::from(bound)) >> 64).try_into().unwrap_or(0)
    }

    fn random_i64_below(&mut self, bound: i64) -> i64 {
        self.random_below(bound.unsigned_abs()).cast_signed()
    }
}

impl Iterator for Generator {
    type Item = Request;

    fn next(&mut self) -> Option<Request> {
        // While more than 64 orders are not cancelled, half of the requests are cancels, so that
        // the book does not grow without end.
        if self.resting.len() > 64 && self.random_below(2) == 0 {
            let chosen = usize::try_from(self.random_below(self.resting.len() as u64)).unwrap_or(0);
            return Some(Request::Cancel { id: self.resting.swap_remove(chosen) });
        }
        let cent = UNITS / 100;
        self.mid_price += (self.random_i64_below(5) - 2) * cent;
        let side = if self.random_below(2) == 0 { Side::Buy } else { Side::Sell };
        // At most 96 cents from the mid price. Some orders cross the mid price by up to 3 cents, so
        // that they trade.
        let distance = (self.random_i64_below(100) - 3) * cent;
        let price =
            if side == Side::Buy { self.mid_price - distance } else { self.mid_price + distance };
        let id = self.next_id;
        self.next_id += 1;
        self.resting.push(id);
        Some(Request::Place {
            id,
            side,
            price,
            amount: (1 + self.random_i64_below(500)) * UNITS / 100,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_orders_are_placed_and_deletions_with_volume_left_are_cancels() {
        let mut orders = Orders::default();
        for line in [
            r#"1 order_created {"price": "236.47", "amount": "2.5", "id": 7, "order_type": 1}"#,
            r#"2 order_changed {"price": "236.47", "amount": "1.5", "id": 7, "order_type": 1}"#,
            r#"3 order_deleted {"price": "236.47", "amount": "1.5", "id": 7, "order_type": 1}"#,
            r#"4 order_deleted {"price": "236.47", "amount": "0.00000000", "id": 8}"#,
            r#"5 trade {"price": 236.47, "amount": 0.21144331, "id": 9}"#,
            "6 order_book {not even JSON",
        ] {
            add_line(&mut orders, line).unwrap();
        }
        let place =
            Request::Place { id: 7, side: Side::Sell, price: 23_647_000_000, amount: 250_000_000 };
        assert_eq!(orders.requests, [place, Request::Cancel { id: 7 }]);
        assert_eq!((orders.trades_reported, orders.volume_reported), (1, 21_144_331));
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_cause() {
        let error = |line| add_line(&mut Orders::default(), line).unwrap_err();
        assert_eq!(error("now order_created {}"), "expected a time in ms at the beginning");
        assert!(error("1 order_created {").starts_with("invalid JSON: "));
        assert_eq!(error(r#"1 trade {"price": 1}"#), "amount: expected a number");
        assert_eq!(
            error(r#"1 trade {"amount": "1.234567891"}"#),
            "amount=\"1.234567891\": expected a number with at most 8 decimals"
        );
    }

    #[test]
    fn decimals_are_read_exactly() {
        assert_eq!(parse_units("0.1"), Some(10_000_000));
        assert_eq!(parse_units("-0.5"), Some(-50_000_000));
        assert_eq!(parse_units("236.47"), Some(23_647_000_000));
        // In units of 1e-8, this number does not fit into an `i64`.
        assert_eq!(parse_units("99999999999999"), None);
    }

    #[test]
    fn the_generator_is_reproducible_and_cancels_no_order_twice() {
        let first: Vec<Request> = Generator::new(5).take(2_000).collect();
        assert_eq!(first, Generator::new(5).take(2_000).collect::<Vec<_>>());
        let mut cancelled: Vec<u64> = first
            .iter()
            .filter_map(|request| match request {
                Request::Cancel { id } => Some(*id),
                Request::Place { .. } => None,
            })
            .collect();
        assert!(cancelled.len() > 500);
        cancelled.sort_unstable();
        assert!(cancelled.windows(2).all(|pair| pair[0] < pair[1]));
    }
}
