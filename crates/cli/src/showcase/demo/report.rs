//! The final report of the demo: figures, and whether the demo passed. docs/reference/demo.md
//! explains each line.

use std::fmt::Write as _;

use hdrhistogram::Histogram;
use runtime::Nanos;

use super::clients::MarketData;
use super::oracle::{Latencies, Totals};
use super::script::{IN_FLIGHT_MIN, MEMBERS, Milestones};
use super::status::Book;
use crate::inspect::stat::group_digits;
use crate::showcase::orders::source::UNITS;

/// Minimum time from the first order to the last answer, so that every stage of the demo has enough
/// orders.
pub(crate) const SEND_DURATION_MIN: Nanos = Nanos::from_secs(8);

/// Everything that the report contains.
pub(crate) struct Report<'a> {
    /// How many orders and cancels the demo had to send.
    pub(crate) total: u64,
    pub(crate) totals: &'a Totals,
    pub(crate) milestones: &'a Milestones,
    pub(crate) latencies: &'a Latencies,
    /// Number of trades in the input file, and their volume in units of 1e-8; `None` for generated
    /// orders.
    pub(crate) trades_in_file: Option<(usize, i64)>,
    /// Number of sessions that the client lost during the run.
    pub(crate) sessions_lost: u64,
    pub(crate) market_data: MarketData,
    /// Why the script ended early; `None` if it reached its end.
    pub(crate) failure: Option<String>,
}

impl Report<'_> {
    /// Why the demo did not pass; empty if it passed.
    pub(crate) fn failure_reasons(&self) -> Vec<String> {
        let mut reasons: Vec<String> = self.failure.iter().cloned().collect();
        let Totals { unexpected, wrong, .. } = self.totals;
        if *unexpected > 0 {
            reasons.push(format!("{unexpected} answers were repeated or belong to no order"));
        }
        if *wrong > 0 {
            reasons.push(format!("{wrong} answers differ from those of the demo's own order book"));
        }
        // After a failure, do not also report each stage that the script has not reached.
        if self.failure.is_none() {
            reasons.extend(self.unmet_requirements());
            match &self.milestones.books {
                Some(books) => reasons.extend(self.differences(books)),
                None => reasons.push("the members were not compared".into()),
            }
        }
        reasons
    }

    /// Which requirements on the stages and on the number of orders are not met.
    fn unmet_requirements(&self) -> Vec<String> {
        let Milestones { kill, failover, recovery_position, catch_up_time, .. } = self.milestones;
        let unsent = self.total - self.totals.sent;
        let missing = self.totals.missing();
        let in_flight = kill.map_or(0, |kill| kill.in_flight);
        let streamed = self.streamed().unwrap_or(Nanos(0));
        let MarketData { wrong, is_right, resting: [_, left], .. } = self.market_data;
        let requirements = [
            (is_right && wrong == 0, "market data does not show the demo's own order book".into()),
            (left == 0, format!("{left} orders rest after their connection has ended")),
            (unsent == 0, format!("{unsent} orders were not sent")),
            (missing == 0, format!("{missing} orders were never acknowledged")),
            (
                in_flight >= IN_FLIGHT_MIN,
                format!("{in_flight} orders were unanswered at the kill, expected {IN_FLIGHT_MIN}"),
            ),
            (failover.is_some(), "no new leader answered".into()),
            (
                recovery_position.is_some_and(|it| it > 0),
                "the killed member did not start from a snapshot".into(),
            ),
            (catch_up_time.is_some(), "the killed member did not catch up".into()),
            (
                streamed >= SEND_DURATION_MIN,
                format!(
                    "orders were sent for {}, expected {}",
                    format_span(streamed),
                    format_span(SEND_DURATION_MIN)
                ),
            ),
        ];
        requirements.into_iter().filter(|(is_met, _)| !is_met).map(|(_, reason)| reason).collect()
    }

    /// How the members' order books differ from each other, and from the answers.
    fn differences(&self, books: &[Book; MEMBERS]) -> Vec<String> {
        let mut reasons = Vec::new();
        if books.iter().any(|book| book.cursor != books[0].cursor) {
            reasons.push("the members' states differ".into());
        }
        for (id, book) in books.iter().enumerate() {
            let sent = self.totals.sent;
            if book.executed != sent {
                reasons.push(format!("member {id} executed {} of {sent} orders", book.executed));
            }
            let expected = (self.totals.trades, self.totals.unknown + self.totals.refused);
            if (book.trades, book.rejected) != expected {
                reasons
                    .push(format!("member {id} and the answers disagree on trades or rejections"));
            }
        }
        reasons
    }

    /// Time from the first order to the last answer; `None` if some answers are missing.
    fn streamed(&self) -> Option<Nanos> {
        let (start, end) = self.milestones.streamed?;
        Some(end? - start)
    }

    /// The report as text.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = self.write(&mut text);
        text
    }

    fn write(&self, text: &mut String) -> std::fmt::Result {
        let totals = self.totals;
        let cancels = totals.sent - totals.orders;
        let books = self.milestones.books;
        let executed_twice = books.map(|books| {
            books.iter().map(|it| it.executed.saturating_sub(totals.sent)).max().unwrap_or(0)
        });
        writeln!(
            text,
            "\nsent          {:>8}: {} orders, {} cancels{}",
            format_count(totals.sent),
            format_count(totals.orders),
            format_count(cancels),
            self.streamed().map_or_else(String::new, |span| format!(" in {}", format_span(span))),
        )?;
        writeln!(text, "acknowledged  {:>8}", format_count(totals.acknowledged))?;
        writeln!(text, "lost          {:>8}", format_count(totals.missing()))?;
        let executed_twice = executed_twice.map_or_else(|| "unknown".into(), format_count);
        writeln!(text, "doubled       {executed_twice:>8}")?;
        let rejected = format_count(totals.unknown);
        writeln!(text, "rejected      {rejected:>8}: cancels of orders not in the book")?;
        if totals.refused > 0 {
            writeln!(text, "refused       {:>8}: orders", format_count(totals.refused))?;
        }
        let to_decimal = |units: i128| units as f64 / UNITS as f64;
        let volume = to_decimal(totals.volume);
        writeln!(text, "trades        {:>8}: volume {volume:.8}", format_count(totals.trades))?;
        if let Some((trades, volume)) = self.trades_in_file {
            let (trades, volume) = (format_count(trades as u64), to_decimal(i128::from(volume)));
            writeln!(text, "  in the file {trades:>8}: volume {volume:.8}")?;
        }
        let MarketData { events, resting: [before, left], .. } = self.market_data;
        writeln!(text, "market data   {:>8}: events", format_count(events))?;
        let cancelled = format_count(before.saturating_sub(left) as u64);
        writeln!(text, "cancelled     {cancelled:>8}: resting orders, when the client closed")?;
        self.write_failover(text)?;
        self.write_latencies(text)?;
        if let Some(books) = &books {
            for (id, book) in books.iter().enumerate() {
                writeln!(text, "member {id}      feed at {}", book.cursor)?;
            }
        }
        self.write_result(text)
    }

    fn write_failover(&self, text: &mut String) -> std::fmt::Result {
        let Milestones { kill, failover, recovery_position, catch_up_time, .. } = self.milestones;
        if let Some(kill) = kill {
            let (member, in_flight) = (kill.member, kill.in_flight);
            writeln!(text, "killed        member {member}, the leader: {in_flight} unanswered")?;
            if let Some((new_leader, answered_at)) = failover {
                let (took, lost) = (format_span(*answered_at - kill.at), self.sessions_lost);
                writeln!(
                    text,
                    "failover      {took} to the first answer from member {new_leader}"
                )?;
                if let Some(elected_at) = self.milestones.elected_at {
                    let took = format_span(elected_at - kill.at);
                    writeln!(text, "  of which    {took} until a new leader was active")?;
                }
                writeln!(text, "sessions lost {lost:>8}")?;
            }
        }
        if let (Some(position), Some(took)) = (recovery_position, catch_up_time) {
            let (from, took) = (group_digits(*position), format_span(*took));
            writeln!(text, "caught up     from the snapshot at {from} and the log, in {took}")?;
        }
        Ok(())
    }

    fn write_latencies(&self, text: &mut String) -> std::fmt::Result {
        let rows =
            [("latency", &self.latencies.all), ("  before kill", &self.latencies.before_kill)];
        for (name, histogram) in rows {
            if !histogram.is_empty() {
                writeln!(text, "{name:<13} {}", percentiles(histogram))?;
            }
        }
        Ok(())
    }

    fn write_result(&self, text: &mut String) -> std::fmt::Result {
        let reasons = self.failure_reasons();
        if reasons.is_empty() {
            return writeln!(text, "PASS");
        }
        writeln!(text, "FAIL")?;
        for reason in reasons {
            writeln!(text, "  {reason}")?;
        }
        Ok(())
    }
}

fn percentiles(histogram: &Histogram<u64>) -> String {
    let at = |quantile| format_latency(histogram.value_at_quantile(quantile));
    format!(
        "p50 {}  p90 {}  p99 {}  p99.9 {}  max {}",
        at(0.5),
        at(0.9),
        at(0.99),
        at(0.999),
        format_latency(histogram.max())
    )
}

fn format_latency(nanos: u64) -> String {
    if nanos < 10_000_000 {
        format!("{} us", group_digits(i64::try_from(nanos / 1_000).unwrap_or(i64::MAX)))
    } else {
        format!("{} ms", group_digits(i64::try_from(nanos / 1_000_000).unwrap_or(i64::MAX)))
    }
}

fn format_span(span: Nanos) -> String {
    let millis = span.as_millis();
    if millis < 10_000 {
        format!("{} ms", group_digits(millis))
    } else {
        format!("{:.1} s", millis as f64 / 1_000.0)
    }
}

fn format_count(number: u64) -> String {
    group_digits(i64::try_from(number).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::showcase::demo::oracle::Oracle;
    use crate::showcase::demo::script::Kill;

    fn totals() -> Totals {
        Totals {
            sent: 50_000,
            orders: 30_000,
            acknowledged: 50_000,
            unknown: 40,
            trades: 900,
            volume: 150_000_000,
            ..Totals::default()
        }
    }

    fn milestones() -> Milestones {
        let book = Book {
            cursor: "51000-00000abc".parse().unwrap(),
            executed: 50_000,
            rejected: 40,
            trades: 900,
        };
        Milestones {
            kill: Some(Kill { member: 1, at: Nanos::from_secs(7), in_flight: 150 }),
            elected_at: Some(Nanos::from_millis(7_390)),
            failover: Some((2, Nanos::from_millis(7_420))),
            recovery_position: Some(64_000),
            catch_up_time: Some(Nanos::from_millis(300)),
            streamed: Some((Nanos::from_secs(2), Some(Nanos::from_secs(14)))),
            books: Some([book; MEMBERS]),
        }
    }

    fn with_report<T>(
        totals: &Totals,
        milestones: &Milestones,
        read: impl FnOnce(&mut Report<'_>) -> T,
    ) -> T {
        let mut oracle = Oracle::new();
        oracle.on_sent(&crate::showcase::orders::source::Request::Cancel { id: 1 }, Nanos(0));
        oracle.on_answer(1, None, Nanos::from_micros(1_500), true);
        read(&mut Report {
            total: 50_000,
            totals,
            milestones,
            latencies: oracle.latencies(),
            trades_in_file: Some((950, 160_000_000)),
            sessions_lost: 0,
            market_data: MarketData { events: 49_200, wrong: 0, is_right: true, resting: [62, 0] },
            failure: None,
        })
    }

    fn failure_reasons(totals: &Totals, milestones: &Milestones) -> Vec<String> {
        with_report(totals, milestones, |report| report.failure_reasons())
    }

    #[test]
    fn a_successful_run_passes_and_all_figures_are_printed() {
        let text = with_report(&totals(), &milestones(), |report| report.text());
        let expected = "
sent            50,000: 30,000 orders, 20,000 cancels in 12.0 s
acknowledged    50,000
lost                 0
doubled              0
rejected            40: cancels of orders not in the book
trades             900: volume 1.50000000
  in the file      950: volume 1.60000000
market data     49,200: events
cancelled           62: resting orders, when the client closed
killed        member 1, the leader: 150 unanswered
failover      420 ms to the first answer from member 2
  of which    390 ms until a new leader was active
sessions lost        0
caught up     from the snapshot at 64,000 and the log, in 300 ms
latency       p50 1,500 us  p90 1,500 us  p99 1,500 us  p99.9 1,500 us  max 1,500 us
  before kill p50 1,500 us  p90 1,500 us  p99 1,500 us  p99.9 1,500 us  max 1,500 us
member 0      feed at 51000-00000abc
member 1      feed at 51000-00000abc
member 2      feed at 51000-00000abc
PASS
";
        assert_eq!(text, expected);
    }

    #[test]
    fn each_error_in_the_answers_fails_the_demo() {
        let fail = |change: fn(&mut Totals), reason: &str| {
            let mut totals = totals();
            change(&mut totals);
            let found = failure_reasons(&totals, &milestones());
            assert!(found.iter().any(|found| found == reason), "{reason}: {found:?}");
        };
        fail(|it| it.acknowledged -= 3, "3 orders were never acknowledged");
        fail(|it| (it.sent, it.acknowledged) = (49_999, 49_999), "1 orders were not sent");
        fail(|it| it.unexpected = 2, "2 answers were repeated or belong to no order");
        fail(|it| it.wrong = 1, "1 answers differ from those of the demo's own order book");
        fail(|it| it.trades = 899, "member 0 and the answers disagree on trades or rejections");
    }

    #[test]
    fn each_difference_between_the_members_fails_the_demo() {
        let fail = |change: fn(&mut Book), reason: &str| {
            let mut milestones = milestones();
            change(&mut milestones.books.as_mut().unwrap()[2]);
            assert_eq!(failure_reasons(&totals(), &milestones), [reason]);
        };
        fail(|book| book.cursor = "51000-00000abd".parse().unwrap(), "the members' states differ");
        fail(|book| book.executed = 50_001, "member 2 executed 50001 of 50000 orders");
        fail(|book| book.executed = 49_999, "member 2 executed 49999 of 50000 orders");
        fail(
            |book| book.rejected = 41,
            "member 2 and the answers disagree on trades or rejections",
        );
    }

    #[test]
    fn wrong_market_data_or_an_order_that_outlives_its_connection_fails_the_demo() {
        let changes: [fn(&mut MarketData); 3] =
            [|it| it.wrong = 1, |it| it.is_right = false, |it| it.resting[1] = 1];
        for change in changes {
            let reasons = with_report(&totals(), &milestones(), |report| {
                change(&mut report.market_data);
                report.failure_reasons()
            });
            assert_eq!(reasons.len(), 1);
        }
    }

    #[test]
    fn each_missing_stage_of_the_script_fails_the_demo() {
        let fail = |change: fn(&mut Milestones), reason: &str| {
            let mut milestones = milestones();
            change(&mut milestones);
            assert_eq!(failure_reasons(&totals(), &milestones), [reason]);
        };
        let in_flight = |it: &mut Milestones| it.kill.as_mut().unwrap().in_flight = 99;
        fail(in_flight, "99 orders were unanswered at the kill, expected 100");
        fail(|it| it.failover = None, "no new leader answered");
        fail(
            |it| it.recovery_position = Some(0),
            "the killed member did not start from a snapshot",
        );
        fail(|it| it.catch_up_time = None, "the killed member did not catch up");
        let short_stream =
            |it: &mut Milestones| it.streamed = Some((Nanos(0), Some(Nanos::from_secs(7))));
        fail(short_stream, "orders were sent for 7,000 ms, expected 8,000 ms");
        fail(|it| it.books = None, "the members were not compared");
        let failure = with_report(&totals(), &milestones(), |report| {
            report.failure = Some("member 2 ended by itself".into());
            report.text()
        });
        assert!(failure.ends_with("FAIL\n  member 2 ended by itself\n"));
    }
}
