//! Renders the report as a self-contained HTML file, without scripts or network resources.

use std::fmt::Write as _;

use super::super::samples::ratio;
use super::super::target::Tenant;
use super::plot::{COLOURS, Plot};
use super::{Report, Table, number};

const STYLE: &str = include_str!("page.css");
/// Ratios at which the heat map changes colour. The first is the latency budget.
const HEAT: [f64; 3] = [1.05, 1.25, 2.0];

/// The p50 latency and its control for each pair of regions, in milliseconds.
pub(crate) struct Matrix {
    title: String,
    regions: Vec<String>,
    cells: Vec<Vec<(Option<f64>, Option<f64>)>>,
}

impl Matrix {
    pub(crate) fn new(title: String, tenant: &Tenant) -> Self {
        let regions: Vec<_> = tenant.regions.iter().map(|region| region.name.clone()).collect();
        let cells = vec![vec![(None, None); regions.len()]; regions.len()];
        Self { title, regions, cells }
    }

    pub(crate) fn set(&mut self, from: usize, to: usize, p50: Option<f64>, control: Option<f64>) {
        self.cells[from][to] = (p50, control);
    }

    fn html(&self) -> String {
        let headers = concat_map(&self.regions, |to| format!("<th scope=col>{}</th>", escape(to)));
        let rows = concat_map(self.regions.iter().zip(&self.cells), |(from, cells)| {
            let cells = concat_map(cells, |&(p50, control)| match p50.zip(ratio(p50, control)) {
                Some((ms, ratio)) => {
                    let heat = HEAT.iter().filter(|bound| ratio > **bound).count();
                    let ms = number(ms);
                    format!("<td class=heat{heat}><strong>{ratio:.2}×</strong>{ms} ms</td>")
                }
                None => "<td>no samples</td>".into(),
            });
            format!("<tr><th scope=row>{}</th>{cells}</tr>", escape(from))
        });
        format!(
            "<figure><figcaption>{}</figcaption><table class=matrix>\
             <tr><td>from ↓ to →</td>{headers}</tr>{rows}</table></figure>",
            escape(&self.title)
        )
    }
}

pub(super) fn render(report: &Report) -> anyhow::Result<String> {
    let title = escape(&format!("hearth bench {}: {}", report.bench, report.world));
    let mut page = format!(
        "<!doctype html><html lang=en><meta charset=utf-8>\
         <meta name=viewport content='width=device-width, initial-scale=1'>\
         <link rel=icon href='data:,'><title>{title}</title><style>{STYLE}</style>\
         <main><h1>{title}</h1><p class=quiet>{}</p>",
        escape(&report.settings())
    );
    let (class, verdict) = match report.trusted {
        true => ("trusted", "This run is reliable."),
        false => ("doubted", "This run is unreliable."),
    };
    let reasons = list(&report.why);
    write!(page, "<div class='verdict {class}'><strong>{verdict}</strong>{reasons}</div>")?;
    page += &table(&report.headlines);
    page += &list(&report.notes);
    if !report.matrices.is_empty() {
        let bounds = HEAT.iter().map(|bound| format!("up to {bound}×")).chain(["more".into()]);
        let legend = concat_map(bounds.enumerate(), |(index, it)| {
            format!("<span class=heat{index}>{it}</span>")
        });
        let all = concat_map(&report.matrices, Matrix::html);
        write!(
            page,
            "<h2>p50 relative to the control</h2><p class=key>{legend}</p><div \
             class=cards>{all}</div>"
        )?;
    }
    if !report.summary.is_empty() {
        write!(page, "<h2>Summary</h2>{}", table(&report.summary))?;
    }
    let plots = report.plots.iter().filter(|plot| !plot.lines.is_empty()).map(figure);
    let plots = plots.collect::<anyhow::Result<String>>()?;
    if !plots.is_empty() {
        write!(page, "<h2>Plots</h2><div class='cards wide'>{plots}</div>")?;
    }
    let entries =
        concat_map(&report.environment, |(name, value)| format!("<dt>{name}<dd>{}", escape(value)));
    write!(
        page,
        "<h2>All rows</h2>{}<h2>Environment</h2><dl>{entries}</dl></main></html>",
        table(&report.rows)
    )?;
    Ok(page)
}

fn figure(plot: &Plot) -> anyhow::Result<String> {
    let legend = concat_map(plot.lines.iter().zip(COLOURS.iter().cycle()), |(line, colour)| {
        let (red, green, blue, name) = (colour.0, colour.1, colour.2, escape(&line.name));
        format!("<span style='border-color:rgb({red} {green} {blue})'>{name}</span>")
    });
    let (title, svg) = (escape(&plot.title), plot.svg()?);
    Ok(format!("<figure><figcaption>{title}</figcaption>{svg}<p class=lines>{legend}</p></figure>"))
}

fn table(table: &Table) -> String {
    let class = |index: usize| if table.is_text(index) { " class=text" } else { "" };
    let headers = concat_map(table.columns.iter().enumerate(), |(index, (_, heading))| {
        format!("<th scope=col{}>{heading}</th>", class(index))
    });
    let rows = concat_map(table.cells(), |cells| {
        let cell =
            |(index, cell): (_, &String)| format!("<td{}>{}</td>", class(index), escape(cell));
        format!("<tr>{}</tr>", concat_map(cells.iter().enumerate(), cell))
    });
    format!("<div class=rows tabindex=0><table><tr>{headers}</tr>{rows}</table></div>")
}

fn list(items: &[String]) -> String {
    let items = concat_map(items, |item| format!("<li>{}</li>", escape(item)));
    if items.is_empty() { items } else { format!("<ul>{items}</ul>") }
}

fn concat_map<T>(items: impl IntoIterator<Item = T>, html: impl FnMut(T) -> String) -> String {
    items.into_iter().map(html).collect()
}

/// Escapes text for use between tags. Quotes are not escaped, because untrusted text never goes
/// into an attribute.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
