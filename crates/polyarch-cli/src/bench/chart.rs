//! An SVG chart of the CPU cost and the throughput of each load.
//!
//! The chart has no background, and its colours are readable on white and on black, because an embedded image cannot
//! always detect the page's colour scheme.

use std::fmt;

use super::figures::LoadFigures;
use super::report::{grouped, or_unknown, rate};

const WIDTH: u32 = 760;
/// The height of the headings above the bars.
const HEAD: u32 = 34;
/// The height of one load's row.
const ROW: u32 = 28;
const BAR: u32 = 16;
/// The length of the longest bar. Its value is printed after it.
const BAR_MAX: f64 = 210.0;
const TEXT: &str = "#768390";

/// The results to draw, with one row of bars for each load.
pub(super) struct Chart<'a>(pub(super) &'a [LoadFigures]);

/// One measurement of all loads.
struct Column {
    heading: &'static str,
    left: u32,
    colour: &'static str,
    /// `None` has no bar.
    figures: Vec<Option<f64>>,
    /// The formatted values.
    texts: Vec<String>,
}

impl fmt::Display for Chart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(runs) = self;
        let cpu: Vec<Option<f64>> = runs.iter().map(|run| run.cpu_s_per_100k.sum).collect();
        let columns = [
            Column {
                heading: "CPU seconds per 100,000, all nodes",
                left: 180,
                colour: "#d9742b",
                texts: cpu.iter().map(|cpu| or_unknown(*cpu, 2)).collect(),
                figures: cpu,
            },
            Column {
                heading: "per s, applied on all nodes",
                left: 470,
                colour: "#3d8bd9",
                texts: runs.iter().map(|run| rate(run.sustained_per_s)).collect(),
                figures: runs.iter().map(|run| Some(run.sustained_per_s)).collect(),
            },
        ];
        let grows = runs.windows(2).any(|pair| pair[0].keys != pair[1].keys);
        let labels: Vec<String> = runs.iter().map(|run| if grows { size(run) } else { clients(run) }).collect();
        draw(f, &labels, &columns)
    }
}

fn size(run: &LoadFigures) -> String {
    format!("{}, {} keys", run.workload, grouped(run.keys))
}

fn clients(run: &LoadFigures) -> String {
    let clients = if run.clients == 1 { "client" } else { "clients" };
    match run.pipeline {
        1 => format!("{}, {} {clients}", run.workload, run.clients),
        pipeline => format!("{}, {} {clients} × {pipeline}", run.workload, run.clients),
    }
}

fn draw(f: &mut fmt::Formatter<'_>, labels: &[String], columns: &[Column]) -> fmt::Result {
    let height = HEAD + ROW * labels.len() as u32;
    writeln!(
        f,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" \
         viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"13\" fill=\"{TEXT}\">"
    )?;
    writeln!(f, "<title>CPU cost and throughput of each workload</title>")?;
    for (row, label) in labels.iter().enumerate() {
        writeln!(f, "<text x=\"0\" y=\"{}\">{label}</text>", baseline(row))?;
    }
    columns.iter().try_for_each(|column| column.draw(f))?;
    writeln!(f, "</svg>")
}

impl Column {
    fn draw(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { heading, left, colour, .. } = self;
        writeln!(f, "<text x=\"{left}\" y=\"16\" font-weight=\"bold\">{heading}</text>")?;
        let most = self.figures.iter().flatten().copied().fold(f64::MIN_POSITIVE, f64::max);
        for (row, (figure, text)) in self.figures.iter().zip(&self.texts).enumerate() {
            let (bar, y) = (figure.unwrap_or(0.0) / most * BAR_MAX, baseline(row));
            let top = y - 13;
            writeln!(
                f,
                "<rect x=\"{left}\" y=\"{top}\" width=\"{bar:.1}\" height=\"{BAR}\" rx=\"2\" fill=\"{colour}\"/>"
            )?;
            writeln!(f, "<text x=\"{:.1}\" y=\"{y}\">{text}</text>", f64::from(*left) + bar + 6.0)?;
        }
        Ok(())
    }
}

/// The baseline of a row's text.
fn baseline(row: usize) -> u32 {
    HEAD + ROW * row as u32 + 15
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Drawn;

    impl fmt::Display for Drawn {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            let labels = ["put, 1 client", "put, 16 clients × 16", "get, 64 clients"].map(str::to_owned);
            let figures = vec![Some(50.0), None, Some(0.5)];
            let texts = figures.iter().map(|figure| or_unknown(*figure, 2)).collect();
            draw(f, &labels, &[Column { heading: "CPU", left: 180, colour: "#d9742b", figures, texts }])
        }
    }

    /// The elements in document order, each with its attributes. Fails if one is not closed.
    fn elements(svg: &str) -> Vec<&str> {
        let (mut open, mut all) = (Vec::new(), Vec::new());
        for part in svg.split('<').skip(1) {
            let (tag, text) = part.split_once('>').expect("a tag ends");
            assert!(!text.contains(['>', '&']), "{text}");
            assert!(tag.matches('"').count().is_multiple_of(2), "{tag}");
            let name = tag.split(' ').next().unwrap_or_default();
            match name.strip_prefix('/') {
                Some(name) => assert_eq!(open.pop(), Some(name)),
                None => {
                    all.push(tag);
                    if !tag.ends_with('/') {
                        open.push(name);
                    }
                }
            }
        }
        assert!(open.is_empty(), "{open:?} do not end");
        all
    }

    #[test]
    fn a_chart_is_well_formed_and_the_greatest_value_has_the_longest_bar() {
        let svg = Drawn.to_string();
        let bars: Vec<&str> = elements(&svg).into_iter().filter(|element| element.starts_with("rect ")).collect();
        let widths = bars.iter().map(|bar| bar.split('"').nth(5).unwrap());
        assert_eq!(widths.collect::<Vec<_>>(), ["210.0", "0.0", "2.1"]);
        assert!(svg.contains(">-</text>"), "what is unknown is said: {svg}");
    }
}
