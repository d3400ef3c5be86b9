//! The Markdown of the page of figures. It names no path, so that it can be published as it is.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use super::{Row, Table};
use crate::transfers::Rival;
use crate::{Failure, Settings};

/// The beginning of the page: the command, the machine, the rivals, and how to read the tables.
pub(super) fn head(
    settings: &Settings,
    accounts: u32,
    rivals: &[Rival],
) -> Result<String, Failure> {
    let Settings { pairs, seconds, warm_up, only, touch, aeron, .. } = settings;
    let mut flags = vec![format!("--pairs {pairs} --seconds {seconds} --accounts {accounts}")];
    flags.extend(warm_up.map(|it| format!("--warm-up {it}")));
    flags.extend((*touch > 0).then(|| format!("--touch {touch}")));
    flags.extend((!only.is_empty()).then(|| format!("--only {only:?}")));
    for (side, options) in
        [("coracle", &settings.coracle_options), ("aeron", &settings.aeron_options)]
    {
        flags.extend(
            options.iter().map(|(name, value)| format!("--{side}-option {name}={value:?}")),
        );
    }
    flags.extend(rivals.iter().map(|it| it.flag().to_string()));
    flags.extend(aeron.as_ref().map(|_| "--aeron JAR".to_string()));
    let mut parts = vec![machine()?];
    for rival in rivals {
        parts.push(format!("`{}`", rival.version()?));
    }
    let jar = aeron.as_ref().and_then(|it| Path::new(it).file_name());
    parts.extend(jar.map(|it| format!("`{}`", it.display())));
    Ok(format!(
        "# Figures\n\n\
         One run of this command has written this page. [benchmarks.md](benchmarks.md) describes \
         the method.\n\n\
         ```sh\ncoracle bench figures DIRECTORY {}\n```\n\n\
         All replicas and their client share one machine and one disk. The run had:\n\n- {}\n\n\
         Each figure is the median of a system's runs. A **ratio** says how many times better \
         Coracle is than that\nrival, by the first figure of the row: the median of the pairs, \
         then the lowest and the highest. In a **noisy**\nrun, other work took more than 0.2 \
         cores.\n",
        flags.join(" \\\n    "),
        parts.join("\n- ")
    ))
}

fn machine() -> Result<String, Failure> {
    let field = |file: &str, name: &str| {
        let text = fs::read_to_string(file).ok()?;
        let value = text.lines().find_map(|it| it.strip_prefix(name)?.split_once(':'))?.1;
        Some(value.trim().to_string())
    };
    let cores = std::thread::available_parallelism()?;
    let model = field("/proc/cpuinfo", "model name");
    let model = model.as_deref().unwrap_or(std::env::consts::ARCH);
    let memory = field("/proc/meminfo", "MemTotal").ok_or("/proc/meminfo has no MemTotal")?;
    let gib = memory.trim_end_matches(" kB").parse::<f64>()? / f64::from(1 << 20);
    let release = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let release = release.trim().split(['.', '-']).take(2).collect::<Vec<_>>().join(".");
    Ok(format!("{cores} cores ({model}), {gib:.0} GiB of memory, Linux {release}"))
}

/// The whole page. Tables without rows are left out.
pub(super) fn text(head: &str, tables: &[Table]) -> String {
    let mut text = head.to_string();
    for Table { heading, about, columns, rows } in tables.iter().filter(|it| !it.rows.is_empty()) {
        let names = columns.iter().map(|it| it.name).collect::<Vec<_>>().join(" | ");
        let rule = "---:|".repeat(columns.len() + 2);
        // Writing to a string cannot fail.
        let _ = writeln!(text, "\n## {heading}\n\n{about}\n");
        let _ = writeln!(text, "| case | system | {names} | ratio | noisy runs |\n|---|---|{rule}");
        let mut last = "";
        for Row { case, system, medians, ratios, noisy_runs } in rows {
            let case = if std::mem::replace(&mut last, case) == *case { "" } else { case };
            let values = medians.iter().copied().map(number).collect::<Vec<_>>().join(" | ");
            let ratio = ratios
                .map(|it| it.map(number))
                .map(|[it, low, high]| format!("{it} ({low}, {high})"));
            let ratio = ratio.unwrap_or_default();
            let _ = writeln!(text, "| {case} | {system} | {values} | {ratio} | {noisy_runs} |");
        }
    }
    text
}

/// A figure with three significant digits, since runs differ by more than that.
pub(super) fn number(value: f64) -> String {
    match value {
        _ if !value.is_finite() => "-".to_string(),
        ..9.995 => format!("{value:.2}"),
        ..99.95 => format!("{value:.1}"),
        _ => {
            let unit = 10_f64.powf((value.log10().floor() - 2.0).max(0.0));
            let mut digits = format!("{:.0}", (value / unit).round() * unit);
            for at in (1..digits.len()).rev().skip(2).step_by(3) {
                digits.insert(at, ',');
            }
            digits
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_number_has_three_significant_digits_and_commas() {
        let values = [0.457, 9.999, 51.74, 99.96, 999.6, 115_449.0, 1_234_567.0, f64::NAN];
        let texts = ["0.46", "10.0", "51.7", "100", "1,000", "115,000", "1,230,000", "-"];
        assert_eq!(values.map(super::number), texts);
    }
}
