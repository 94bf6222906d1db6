//! `courant bench compare`: shows saved reports side by side.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use courant_load::comparison::{Named, compare};
use courant_load::report::{FORMAT, Report};

use crate::cli::folder_report::print;

/// More columns do not fit a terminal.
const FILES_MAX: usize = 8;
/// The size limit of a report.
const FILE_BYTES_MAX: u64 = 16 << 20;

const HELP: &str = "\
Each report is compared with the first. If the ranges of two results overlap, the
table shows ≈ instead of a difference.

Examples:
  courant bench --save before.json
  courant bench --save after.json
  courant bench compare before.json after.json --html difference.html
";

/// Compare saved benchmark reports
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Compare {
    /// Reports written by --save. The first one is the baseline
    #[arg(required = true, num_args = 2..=FILES_MAX, value_name = "FILE.json")]
    files: Vec<PathBuf>,

    /// Print JSON
    #[arg(long)]
    json: bool,

    /// Write the table as a web page
    #[arg(long, value_name = "FILE.html")]
    html: Option<PathBuf>,
}

impl Compare {
    /// Prints the comparison.
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let reports: Vec<Named> = self
            .files
            .iter()
            .map(|path| Ok(Named { name: name(path), report: read(path)? }))
            .collect::<anyhow::Result<_>>()?;
        let comparison = compare(&reports);
        let table = comparison.table();
        if let Some(path) = &self.html {
            crate::cli::cmd::bench::write(path, &crate::cli::cmd::bench::page(&table))?;
        }
        if self.json {
            print(&format!("{}\n", serde_json::to_string_pretty(&comparison)?))
        } else {
            print(&table)
        }
    }
}

/// What the file is called, without its ending.
fn name(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

fn read(path: &Path) -> anyhow::Result<Report> {
    let shown = path.display();
    let length = std::fs::metadata(path).with_context(|| format!("cannot read {shown}"))?.len();
    ensure!(
        length <= FILE_BYTES_MAX,
        "{shown} is not a benchmark report: it is larger than 16 MiB"
    );
    let text = std::fs::read(path).with_context(|| format!("cannot read {shown}"))?;
    let report: Report = serde_json::from_slice(&text)
        .with_context(|| format!("{shown} is not a valid report from `courant bench --save`"))?;
    let format = report.format;
    ensure!(
        format <= FORMAT,
        "{shown} has report format {format}, but this version reads up to format {FORMAT}. Use a \
         newer version of courant"
    );
    Ok(report)
}
