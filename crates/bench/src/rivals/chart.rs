//! Draws the CPU time of Courant and its peers as an SVG bar chart.

use std::fmt::Write as _;

const PANEL_WIDTH: usize = 450;
const BAR_WIDTH_MAX: f64 = 250.0;
const LINE_HEIGHT: usize = 16;

/// A workload, with the name and the microseconds of each server. It has a scale of its own.
pub type Group<'a> = (&'a str, Vec<(&'a str, f64)>);

/// Draws panels side by side. Titles and names must not contain markup.
pub fn draw(panels: &[(&str, Vec<Group<'_>>)]) -> String {
    let (mut body, mut height) = (String::new(), 0);
    for (index, (title, groups)) in panels.iter().enumerate() {
        let (x, mut y) = (12 + index * PANEL_WIDTH, 24);
        let _ = writeln!(body, r#"<text x="{x}" y="{y}" font-size="15">{title}</text>"#);
        for (workload, bars) in groups.iter().filter(|(_, bars)| !bars.is_empty()) {
            y += LINE_HEIGHT + 10;
            let _ = writeln!(body, r#"<text x="{x}" y="{y}" font-weight="bold">{workload}</text>"#);
            let longest = bars.iter().map(|(_, us)| *us).fold(0.0, f64::max);
            for (name, us) in bars {
                y += LINE_HEIGHT;
                let _ = writeln!(
                    body,
                    r#"<g transform="translate({x} {y})">{}</g>"#,
                    bar(name, *us, longest)
                );
            }
        }
        height = height.max(y + LINE_HEIGHT);
    }
    let width = panels.len() * PANEL_WIDTH;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{body}</svg>\n"
    )
}

fn bar(name: &str, us: f64, longest: f64) -> String {
    let color = match name {
        "floor" | "relay" => "#b0b7c0",
        _ if name.starts_with("courant") => "#1769c2",
        _ => "#e08a1e",
    };
    let width = (BAR_WIDTH_MAX * us / longest).max(1.0);
    let decimals = usize::from(us < 100.0) + usize::from(us < 10.0) + usize::from(us < 0.1);
    format!(
        "<text>{name}</text>\
         <rect x=\"110\" y=\"-10\" width=\"{width:.0}\" height=\"12\" fill=\"{color}\"/>\
         <text x=\"{:.0}\">{us:.decimals$} µs</text>",
        width + 116.0
    )
}
