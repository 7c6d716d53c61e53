//! The picture of a long run: its slowest answers over time, with one panel for each quantile.
//!
//! Invariant: all panels have the same axes.

use super::{COLOURS, Svg, axis::Axis, grid_colour, shown};

const TITLES: [&str; 3] = ["p99", "p99.9", "longest wait"];
/// Size of the whole, in pixels.
const SIZE: (f64, f64) = (1180.0, 480.0);
/// Of the frame of one panel.
const FRAME: (f64, f64) = (310.0, 290.0);
/// The upper edge of the frames.
const TOP: f64 = 100.0;
/// The left edges of the frames.
const LEFT: [f64; 3] = [80.0, 455.0, 830.0];
/// Into how many parts the ticks divide the time.
const TICKS: u32 = 6;

/// What one system did.
#[derive(Clone, Debug)]
pub struct Line {
    /// The system.
    pub name: String,
    /// The p99, p99.9 and longest wait of each equal part of the run, in milliseconds; not a number if nothing was answered.
    pub parts: Vec<[f64; 3]>,
}

/// Draws runs of so many minutes; `note` says how they came about.
#[must_use]
pub fn draw(lines: &[Line], minutes: f64, note: &str) -> String {
    let mut svg = Svg::new(SIZE, "The slowest answers over time", note);
    let values = lines.iter().flat_map(|line| line.parts.iter().flatten());
    let Some(down) = Axis::over(values.copied(), TOP + FRAME.1, -FRAME.1) else {
        return svg.finish();
    };
    for (panel, (title, left)) in TITLES.into_iter().zip(LEFT).enumerate() {
        let bold = r#"font-size="15" font-weight="bold""#;
        svg.text(left, TOP - 12.0, bold, &format!("{title}, in ms"));
        frame(&mut svg, &down, left, minutes);
        for (line, colour) in lines.iter().zip(COLOURS) {
            let path = path(line, panel, &down, left);
            svg.line(format_args!(
                r#"<path d="{path}" stroke="{colour}" stroke-width="2" fill="none"/>"#
            ));
        }
    }
    let (mut left, y) = (LEFT[0], SIZE.1 - 16.0);
    for (line, colour) in lines.iter().zip(COLOURS) {
        svg.line(format_args!(
            r#"<path d="M{left} {}h34" stroke="{colour}" stroke-width="2.5"/>"#,
            y - 4.0
        ));
        svg.text(left + 42.0, y, "", &line.name);
        left += 200.0;
    }
    let how = "milliseconds are logarithmic; lower is better";
    svg.text(LEFT[2], y, r##"fill="#555""##, how);
    svg.finish()
}

fn frame(svg: &mut Svg, down: &Axis, left: f64, minutes: f64) {
    let (width, height) = FRAME;
    for tick in down.ticks() {
        let (y, colour) = (down.place(tick.value), grid_colour(tick.is_decade));
        svg.line(format_args!(
            r#"<path d="M{left} {y:.1}h{width}" stroke="{colour}"/>"#
        ));
        let label = shown(tick.value);
        svg.text(left - 8.0, y + 4.5, r#"text-anchor="end""#, &label);
    }
    let (centred, below) = (r#"text-anchor="middle""#, TOP + height);
    for tick in 0..=TICKS {
        let share = f64::from(tick) / f64::from(TICKS);
        let label = shown(share * minutes);
        svg.text(left + share * width, below + 18.0, centred, &label);
    }
    svg.text(left + width / 2.0, below + 40.0, centred, "minutes");
    svg.line(format_args!(
        r##"<rect x="{left}" y="{TOP}" width="{width}" height="{height}" fill="none" stroke="#888"/>"##
    ));
}

/// One level step for each part, and a gap where nothing was answered.
fn path(line: &Line, panel: usize, down: &Axis, left: f64) -> String {
    let step = FRAME.0 / line.parts.len() as f64;
    let (mut path, mut pen) = (String::new(), 'M');
    for (at, part) in line.parts.iter().enumerate() {
        let Some(value) = part.get(panel).filter(|value| **value > 0.0) else {
            pen = 'M';
            continue;
        };
        let (x, y) = (left + at as f64 * step, down.place(*value));
        path += &format!("{pen}{x:.1} {y:.1}h{step:.1}");
        pen = 'L';
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_without_answers_is_a_gap() {
        let line = Line {
            name: "lockstep".to_owned(),
            parts: vec![[1.0; 3], [100.0; 3], [f64::NAN; 3], [10.0; 3], [10.0; 3]],
        };
        // From 0.5 to 200.
        let down = Axis::over([1.0, 100.0].into_iter(), 100.0, -100.0).unwrap();
        assert_eq!(
            path(&line, 2, &down, 0.0),
            "M0.0 88.4h62.0L62.0 11.6h62.0M186.0 50.0h62.0L248.0 50.0h62.0"
        );
        let svg = draw(&[line], 30.0, "a note");
        assert!(svg.contains(">longest wait, in ms<") && svg.contains(">30<"));
        assert!(svg.ends_with("</svg>\n") && !svg.contains("NaN") && !svg.contains("inf"));
    }
}
