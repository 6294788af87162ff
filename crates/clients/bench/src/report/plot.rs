//! Line charts, rendered as SVG.

use std::ops::Range;

use plotters::prelude::{
    ChartBuilder, Color as _, IntoDrawingArea as _, IntoFont as _, LineSeries, PathElement,
    RGBColor, SVGBackend, Text,
};
use serde::Serialize;

use super::super::samples::Samples;

/// The Okabe-Ito palette, which remains distinguishable with colour blindness.
pub(super) const COLOURS: [RGBColor; 6] = [
    RGBColor(213, 94, 0),
    RGBColor(0, 114, 178),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(86, 180, 233),
];
/// Readable on both light and dark backgrounds.
const GREY: RGBColor = RGBColor(128, 128, 128);
const SIZE: (u32, u32) = (560, 300);

#[derive(Serialize)]
pub(crate) struct Plot {
    pub(super) title: String,
    x: String,
    y: String,
    pub(super) lines: Vec<Line>,
    /// Labelled positions on the x axis.
    pub(crate) marks: Vec<(String, f64)>,
    #[serde(skip)]
    scale: Scale,
}

#[derive(Serialize)]
pub(super) struct Line {
    pub(super) name: String,
    points: Vec<(f64, f64)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Scale {
    Linear,
    /// Both axes are logarithmic.
    Logarithmic,
    /// The x axis is the number of nines in the percentile: 2 is p99 and 3 is p99.9.
    Percentiles,
}

impl Plot {
    pub(crate) fn new(title: &str, x: &str, y: &str) -> Self {
        let (title, x, y) = (title.into(), x.into(), y.into());
        Self { title, x, y, lines: Vec::new(), marks: Vec::new(), scale: Scale::Linear }
    }

    pub(crate) fn of_percentiles<'a>(
        title: &str,
        curves: impl Iterator<Item = (&'a str, &'a Samples)>,
    ) -> Self {
        let empty = Self { scale: Scale::Percentiles, ..Self::new(title, "percentile", "ms") };
        curves.fold(empty, |plot, (name, samples)| plot.line(name, samples.curve()))
    }

    /// Adds a line, unless it has no points.
    pub(crate) fn line(mut self, name: &str, points: Vec<(f64, f64)>) -> Self {
        self.lines.extend((!points.is_empty()).then(|| Line { name: name.into(), points }));
        self
    }

    pub(crate) fn logarithmic(self) -> Self {
        Self { scale: Scale::Logarithmic, ..self }
    }

    pub(super) fn svg(&self) -> anyhow::Result<String> {
        let is_log = self.scale == Scale::Logarithmic;
        let project =
            |&(x, y): &(f64, f64)| if is_log { (x.log10(), y.max(0.01).log10()) } else { (x, y) };
        let all = || self.lines.iter().flat_map(|line| &line.points).map(project);
        let xs = range(all().map(|(x, _)| x));
        let ys = range(all().map(|(_, y)| y).chain((!is_log).then_some(0.0)));
        let (xs, ys) =
            if is_log { (decades(xs), decades(ys)) } else { (xs, ys.start..ys.end * 1.08) };
        let label = |value: &f64| format_number(if is_log { 10_f64.powf(*value) } else { *value });
        let percentile =
            |nines: &f64| format!("p{}", format_number(100.0 - 10_f64.powf(2.0 - nines)));
        let ticks = |range: &Range<f64>, is_whole| {
            if is_whole { (range.end - range.start) as usize + 1 } else { 7 }
        };
        let font = ("sans-serif", 15).into_font().color(&GREY);
        let mut svg = String::new();
        {
            let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
            let mut chart = ChartBuilder::on(&area)
                .margin(8)
                .margin_right(24)
                .x_label_area_size(40)
                .y_label_area_size(58)
                .build_cartesian_2d(xs.clone(), ys.clone())?;
            chart
                .configure_mesh()
                .x_labels(ticks(&xs, self.scale != Scale::Linear))
                .y_labels(ticks(&ys, is_log))
                .x_label_formatter(if self.scale == Scale::Percentiles {
                    &percentile
                } else {
                    &label
                })
                .y_label_formatter(&label)
                .x_desc(&self.x)
                .y_desc(&self.y)
                .max_light_lines(0)
                .bold_line_style(GREY.mix(0.2))
                .axis_style(GREY)
                .label_style(font.clone())
                .draw()?;
            for (line, colour) in self.lines.iter().zip(COLOURS.iter().cycle()) {
                let dots = if line.points.len() < 12 { 3 } else { 0 };
                let style = colour.filled().stroke_width(2);
                chart.draw_series(
                    LineSeries::new(line.points.iter().map(project), style).point_size(dots),
                )?;
            }
            for ((name, x), row) in self.marks.iter().zip(0..) {
                let y = ys.end - (ys.end - ys.start) * 0.07 * f64::from(row);
                chart.draw_series([PathElement::new([(*x, ys.start), (*x, ys.end)], GREY)])?;
                chart.draw_series([Text::new(format!("\u{a0}{name}"), (*x, y), font.clone())])?;
            }
            area.present()?;
        }
        Ok(svg)
    }
}

/// Returns the range of the values, widened if necessary so that it is never empty.
fn range(values: impl Iterator<Item = f64>) -> Range<f64> {
    let bounds = values.map(|it| (it, it)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
    let (low, high) = bounds.unwrap_or_default();
    low..if high > low { high } else { low + 1.0 }
}

fn decades(range: Range<f64>) -> Range<f64> {
    range.start.floor()..range.end.ceil()
}

/// Formats a number without trailing zeros.
fn format_number(number: f64) -> String {
    ((number * 1e3).round() / 1e3 + 0.0).to_string()
}
