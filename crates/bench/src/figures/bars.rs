//! Draws the first figure of each row as a bar of an SVG image.

use std::fmt::Write as _;

use super::Row;
use super::page::number;
use crate::chart::text;

const WIDTH: f64 = 800.0;
const MARGIN: f64 = 20.0;
/// Where the bars begin, and the length of the longest one.
const LEFT: f64 = 130.0;
const LENGTH: f64 = 570.0;
const LINE: f64 = 22.0;

/// Each case has its own scale, which begins at zero, because cases differ by a factor of 100.
pub(super) fn draw(title: &str, rows: &[Row]) -> String {
    let value = |row: &Row| row.medians.first().copied().unwrap_or(0.0);
    let (mut body, mut y) = (String::new(), 28.0);
    text(&mut body, (MARGIN, y), "start", &format!("{title}; each case has its own scale"));
    for case in rows.chunk_by(|left, right| left.case == right.case) {
        y += 1.6 * LINE;
        text(&mut body, (MARGIN, y), "start", case[0].case);
        let most = case.iter().map(value).fold(f64::MIN_POSITIVE, f64::max);
        for row in case {
            y += LINE;
            let (length, top) = (LENGTH * value(row) / most, y - 13.0);
            let color = if row.ratios.is_none() { "steelblue" } else { "darkgray" };
            text(&mut body, (LEFT - 8.0, y), "end", row.system);
            // Writing to a string cannot fail.
            let _ = writeln!(
                body,
                "<rect x='{LEFT}' y='{top:.1}' width='{length:.1}' height='17' fill='{color}'/>"
            );
            text(&mut body, (LEFT + length + 6.0, y), "start", &number(value(row)));
        }
    }
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {:.0}' \
         font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n{body}</svg>\n",
        y + MARGIN
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_in_proportion_within_their_case() {
        let rows = [("a", 50.0), ("a", 100.0), ("b", 7.0), ("c", 0.0)].map(|(case, value)| Row {
            case,
            system: "S",
            medians: vec![value],
            ratios: None,
            noisy_runs: 0,
        });
        let svg = draw("T", &rows);
        let widths = svg.split(" width='").skip(2).filter_map(|it| it.split('\'').next());
        assert_eq!(widths.collect::<Vec<_>>(), ["285.0", "570.0", "570.0", "0.0"]);
    }
}
