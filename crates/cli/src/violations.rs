//! `klamm topic violations`: shows which clients send records that fail a topic's schema validation.

use klamm_node::violations::Report;
use klamm_types::{Timestamp, validate_topic_name};

use crate::Common;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::why::{Places, first_answer};

pub async fn show(common: &Common, topic: &str, places: &Places) -> Result<(), Failure> {
    validate_topic_name(topic).map_err(|error| Failure::usage(error.to_string()))?;
    let (addresses, path) = (
        places.addresses(common).await?,
        format!("/why/violations?topic={topic}"),
    );
    let report: Report = first_answer(&places.client(common)?, &addresses, &path).await?;
    output::print(common.output, &report, text)?;
    for subject in &report.missing_subjects {
        output::note(format!(
            "warning: the subject {subject} does not exist, so only nulls are valid"
        ));
    }
    for broker in &report.unreachable_brokers {
        output::note(format!(
            "warning: broker {broker} is unreachable, so its violations are missing"
        ));
    }
    Ok(())
}

fn text(report: &Report) -> String {
    let summary = format!(
        "Schema validation: {}. Invalid records since the brokers started: {} refused, {} stored.\n",
        report.mode, report.refused, report.reported
    );
    if report.clients.is_empty() {
        return summary;
    }
    // Clients choose these texts, which must not control the terminal.
    let safe = |text: &str| text.replace(char::is_control, "\u{fffd}");
    let mut table = Table::new(&["CLIENT", "PRINCIPAL", "ADDRESS", "RECORDS", "LATEST", "VIOLATION"]);
    for client in &report.clients {
        table.row(vec![
            safe(&client.client_id),
            safe(&client.principal),
            client.address.clone(),
            client.records.to_string(),
            Timestamp(client.at_ms).utc().to_string(),
            safe(&client.message),
        ]);
    }
    format!("{summary}\n{table}")
}
