//! `gramme bench --commands`: runs workloads of Redis commands, and prints a row for each.

use super::millis;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use gramme_bench::{CommandReport, CommandWorkload, Load};
use gramme_cli::failure::Failure;
use gramme_cli::output::{grouped, lines, print_json, print_line, remark, table};
use gramme_cli::progress::Steps;

/// Returns the parser of a workload's name.
pub(super) fn workload_parser() -> impl TypedValueParser<Value = CommandWorkload> {
    PossibleValuesParser::new(CommandWorkload::ALL.map(CommandWorkload::name)).try_map(|name| {
        CommandWorkload::ALL.into_iter().find(|workload| workload.name() == name).ok_or("no such workload")
    })
}

pub(super) fn run(load: &Load, workloads: &[CommandWorkload], json: bool) -> Result<(), Failure> {
    let mut steps = Steps::begin(workloads.len() as u64, json);
    let reports = workloads.iter().enumerate().map(|(done, workload)| {
        steps.at(done as u64, workload.name());
        load.run_commands(*workload)
    });
    let reports: Result<Vec<CommandReport>, String> = reports.collect();
    steps.end();
    let reports = reports.map_err(Failure::failed)?;
    if json {
        print_json(&serde_json::to_value(&reports).map_err(std::io::Error::from)?)?;
    } else {
        print_table(&reports)?;
    }
    match reports.iter().find(|report| report.latency.count == 0) {
        Some(report) => Err(Failure::failed(format!("no operation of {} succeeded", report.workload))),
        None => Ok(()),
    }
}

fn print_table(reports: &[CommandReport]) -> Result<(), Failure> {
    let mut rows =
        table(["WORKLOAD", "CLIENTS", "PER SECOND", "SERVER CPU", "P50", "P99.9", "MAX", "FAILED"]);
    for report in reports {
        rows.add_row([
            report.workload.to_owned(),
            report.clients.to_string(),
            grouped(report.done_per_second as u64),
            report.cpu_us.map_or("-".into(), |cpu_us| format!("{cpu_us:.1} us")),
            millis(report.latency.p50_us),
            millis(report.latency.p999_us),
            millis(report.latency.max_us),
            grouped(report.failed),
        ]);
    }
    print_line(&lines(&rows))?;
    for report in reports {
        if let Some(error) = &report.first_error {
            remark(&format!("the first error of {}: {error}", report.workload));
        }
    }
    Ok(())
}
