//! Plots latency against message rate as an SVG image. Both axes are logarithmic.

use std::fmt::Write as _;

/// A line with a marker at each point.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    /// Name in the legend.
    pub(crate) name: String,
    /// A color as SVG writes it.
    pub(crate) color: &'static str,
    pub(crate) is_dashed: bool,
    pub(crate) points: Vec<Point>,
}

/// A latency at a rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    /// Messages per second.
    pub(crate) rate: u32,
    /// The latency in microseconds.
    pub(crate) micros: f64,
    /// Whether the rate was achieved. Otherwise the marker is hollow.
    pub(crate) is_stable: bool,
}

const WIDTH: f64 = 800.0;
const HEIGHT: f64 = 480.0;
/// Edges of the area in which the lines are drawn.
const LEFT: f64 = 80.0;
const RIGHT: f64 = 770.0;
const TOP: f64 = 90.0;
const BOTTOM: f64 = 410.0;
/// Smallest distance between the labels of two rates.
const LABEL_DISTANCE: f64 = 50.0;
/// Width of an entry of the legend.
const LEGEND_WIDTH: f64 = 170.0;
/// Lower values are drawn at this latency, because zero has no logarithm.
const MICROS_MIN: f64 = 0.001;

/// A logarithmic axis.
struct Axis {
    /// The values at both ends.
    values: (f64, f64),
    /// The coordinates of both ends.
    ends: (f64, f64),
}

impl Axis {
    fn position(&self, value: f64) -> f64 {
        let (low, high) = self.values;
        let (start, end) = self.ends;
        start + (value / low).log10() / (high / low).log10() * (end - start)
    }
}

/// Returns an SVG document with this title.
pub(crate) fn draw(title: &str, lines: &[Line]) -> String {
    let points = || lines.iter().flat_map(|line| &line.points);
    let mut rates: Vec<u32> = points().map(|point| point.rate).collect();
    rates.sort_unstable();
    rates.dedup();
    let rate_at = |rate: Option<&u32>| f64::from(rate.copied().unwrap_or(1));
    // Leaves some room before the first and after the last rate.
    let rate_values = (rate_at(rates.first()) * 0.8, rate_at(rates.last()) * 1.25);
    let rate_axis = Axis { values: rate_values, ends: (LEFT, RIGHT) };
    // The latency axis begins at a power of ten and ends at a higher one.
    let exponent = |point: &Point| point.micros.max(MICROS_MIN).log10();
    let low = points().map(|point| exponent(point).floor() as i32).min().unwrap_or(0);
    let high = points().map(|point| exponent(point).ceil() as i32).max().unwrap_or(0).max(low + 1);
    let latency_values = (10_f64.powi(low), 10_f64.powi(high));
    let latency_axis = Axis { values: latency_values, ends: (BOTTOM, TOP) };

    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {HEIGHT}' \
         font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n"
    );
    text(&mut svg, (LEFT, 28.0), "start", title);
    for exponent in low..=high {
        let y = latency_axis.position(10_f64.powi(exponent));
        grid_line(&mut svg, (LEFT, y), (RIGHT, y));
        text(&mut svg, (LEFT - 8.0, y + 4.0), "end", &latency_label(exponent));
    }
    let mut label_end = 0.0;
    for rate in rates {
        let x = rate_axis.position(f64::from(rate));
        grid_line(&mut svg, (x, TOP), (x, BOTTOM));
        if x >= label_end {
            text(&mut svg, (x, BOTTOM + 20.0), "middle", &rate_label(rate));
            label_end = x + LABEL_DISTANCE;
        }
    }
    let caption = "messages per second; hollow: the rate was not achieved";
    text(&mut svg, (LEFT.midpoint(RIGHT), BOTTOM + 46.0), "middle", caption);
    let mut legend_x = LEFT;
    for line in lines {
        stroke(&mut svg, line, &[(legend_x, 56.0), (legend_x + 30.0, 56.0)]);
        text(&mut svg, (legend_x + 36.0, 60.0), "start", &line.name);
        legend_x += LEGEND_WIDTH;
        let position = |point: &Point| {
            let micros = point.micros.max(MICROS_MIN);
            (rate_axis.position(f64::from(point.rate)), latency_axis.position(micros))
        };
        let positions: Vec<(f64, f64)> = line.points.iter().map(position).collect();
        stroke(&mut svg, line, &positions);
        for (point, position) in line.points.iter().zip(positions) {
            marker(&mut svg, line, point, position);
        }
    }
    svg + "</svg>\n"
}

// Writing to a string cannot fail, so the functions below ignore the result.

pub(crate) fn text(svg: &mut String, (x, y): (f64, f64), anchor: &str, content: &str) {
    let content = escape(content);
    let _ = writeln!(svg, "<text x='{x:.1}' y='{y:.1}' text-anchor='{anchor}'>{content}</text>");
}

fn grid_line(svg: &mut String, (x1, y1): (f64, f64), (x2, y2): (f64, f64)) {
    let _ = writeln!(
        svg,
        "<line x1='{x1:.1}' y1='{y1:.1}' x2='{x2:.1}' y2='{y2:.1}' stroke='lightgray'/>"
    );
}

/// Draws a polyline through `positions`, with the color and the dashes of `line`.
fn stroke(svg: &mut String, line: &Line, positions: &[(f64, f64)]) {
    let dashes = if line.is_dashed { " stroke-dasharray='6 4'" } else { "" };
    let color = line.color;
    let _ = write!(svg, "<polyline fill='none' stroke='{color}' stroke-width='2'{dashes} points='");
    for (x, y) in positions {
        let _ = write!(svg, "{x:.1},{y:.1} ");
    }
    svg.push_str("'/>\n");
}

/// Draws a point. Viewers show its title while the pointer is on it.
fn marker(svg: &mut String, line: &Line, point: &Point, (x, y): (f64, f64)) {
    let color = line.color;
    let fill = if point.is_stable { color } else { "white" };
    let (name, rate, micros) = (escape(&line.name), rate_label(point.rate), point.micros);
    let _ = writeln!(
        svg,
        "<circle cx='{x:.1}' cy='{y:.1}' r='4' fill='{fill}' stroke='{color}' stroke-width='2'>\
         <title>{name} at {rate}/s: {micros:.1} us</title></circle>"
    );
}

/// A rate as users write it: `500`, `10k`, `1M`.
fn rate_label(rate: u32) -> String {
    match rate {
        0 => "0".to_string(),
        _ if rate.is_multiple_of(1_000_000) => format!("{}M", rate / 1_000_000),
        _ if rate.is_multiple_of(1_000) => format!("{}k", rate / 1_000),
        _ => rate.to_string(),
    }
}

/// The time of `10^exponent` microseconds, with a unit that keeps it short.
fn latency_label(exponent: i32) -> String {
    let (unit, unit_exponent) = match exponent {
        6.. => ("s", 6),
        3.. => ("ms", 3),
        0.. => ("us", 0),
        _ => ("ns", -3),
    };
    format!("{} {unit}", 10_f64.powi(exponent - unit_exponent))
}

/// Replaces the characters that have a meaning in XML.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            _ => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str, points: &[(u32, f64, bool)]) -> Line {
        let points = points.iter();
        let points = points.map(|&(rate, micros, is_stable)| Point { rate, micros, is_stable });
        let points = points.collect();
        Line { name: name.to_string(), color: "blue", is_dashed: false, points }
    }

    /// The values of an attribute in all elements with this name.
    fn attributes(svg: &str, element: &str, attribute: &str) -> Vec<String> {
        let beginning = format!("<{element} ");
        let elements = svg.lines().filter(|line| line.starts_with(&beginning));
        let name = format!(" {attribute}='");
        let values = elements.filter_map(|line| line.split_once(&name)?.1.split_once('\''));
        values.map(|(value, _)| value.to_string()).collect()
    }

    #[test]
    fn text_is_escaped() {
        let svg = draw("<a> & 'b'", &[line("\"c\"</svg>", &[(1000, 10.0, true)])]);
        assert!(svg.contains(">&lt;a&gt; &amp; &#39;b&#39;</text>"), "{svg}");
        assert!(svg.contains(">&quot;c&quot;&lt;/svg&gt;</text>"), "{svg}");
        assert_eq!(svg.matches("</svg>").count(), 1);
    }

    #[test]
    fn equal_ratios_have_equal_distances() {
        let points = [(1000, 1.0, true), (10_000, 10.0, true), (100_000, 100.0, false)];
        let svg = draw("", &[line("a", &points)]);
        // The axis reaches from 1 to 100 us, and its ends are 320 units apart.
        assert_eq!(attributes(&svg, "circle", "cy"), ["410.0", "250.0", "90.0"]);
        let x = attributes(&svg, "circle", "cx");
        let x: Vec<f64> = x.iter().map(|x| x.parse().unwrap()).collect();
        assert!((x[0] - 2.0 * x[1] + x[2]).abs() < 0.3 && x[0] > LEFT && x[2] < RIGHT, "{x:?}");
        assert_eq!(attributes(&svg, "circle", "fill"), ["blue", "blue", "white"]);
        for label in ["1 us", "10 us", "100 us", "1k", "10k", "100k"] {
            assert!(svg.contains(&format!(">{label}</text>")), "{label}: {svg}");
        }
    }

    #[test]
    fn rates_that_are_close_to_each_other_share_a_label() {
        let points = [(100_000, 5.0, true), (100_001, 5.0, true), (1_000_000, 5.0, true)];
        let svg = draw("", &[line("a", &points)]);
        assert!(svg.contains(">100k</text>") && svg.contains(">1M</text>"), "{svg}");
        assert!(!svg.contains(">100001</text>"), "{svg}");
    }

    #[test]
    fn values_without_a_logarithm_are_drawn_at_the_lower_end() {
        let svg = draw("", &[line("a", &[(1, 0.0, true), (2, f64::NAN, true)])]);
        assert_eq!(attributes(&svg, "circle", "cy"), ["410.0", "410.0"]);
        assert!(draw("", &[]).ends_with("</svg>\n"));
    }

    #[test]
    fn latencies_have_short_labels() {
        let labels = [-3, -1, 0, 2, 3, 5, 6, 7].map(latency_label);
        let expected = ["1 ns", "100 ns", "1 us", "100 us", "1 ms", "100 ms", "1 s", "10 s"];
        assert_eq!(labels, expected);
    }
}
