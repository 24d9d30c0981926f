//! `klamm top`: shows any Kafka cluster live in a terminal, or once as text or JSON.
//!
//! Everything that any Kafka cluster provides comes through the client library. Metrics that only Klamm's nodes have
//! come from their HTTP ports, if those can be reached. `collect` takes samples, `model` computes, `render` writes
//! lines, and `live` shows them.

mod collect;
mod columns;
mod live;
mod model;
mod render;
mod sample;
mod state;
mod table;

use std::process::ExitCode;
use std::time::Duration;

use klamm_client::ClientConfig;

use super::{client_config, connect_with};
use crate::failure::Failure;
use crate::why::Places;
use crate::{Common, output, units};

/// How long a broker that does not answer may delay a sample.
const REQUEST_MAX: Duration = Duration::from_millis(1500);

#[derive(clap::Args)]
pub struct Args {
    /// The time between samples; rates are averages over that time.
    #[arg(long, short, default_value = "2s", value_name = "DURATION", value_parser = interval)]
    interval: Duration,
    /// Take two samples, print the result once, and exit. This is also the default without a terminal.
    #[arg(long)]
    once: bool,
    /// The maximum number of rows per table with --once.
    #[arg(long, short, default_value_t = 20)]
    max: usize,
    #[command(flatten)]
    places: Places,
}

fn interval(text: &str) -> Result<Duration, String> {
    units::within(
        units::parse_duration(text)?,
        Duration::from_millis(100),
        Duration::from_secs(3600),
    )
}

pub async fn run(common: &Common, args: Args) -> Result<ExitCode, Failure> {
    let pace = args.interval;
    let http = collect::HttpPorts {
        client: args.places.client(common)?,
        addresses: args.places.known(common)?,
    };
    // The collector then tries the default port of each broker, which a profile may forbid.
    if http.addresses.is_none() {
        crate::why::default_addresses(common)?;
    }
    args.places
        .check(common, http.addresses.as_deref().unwrap_or_default())
        .await?;
    let config = client_config(common);
    let config = ClientConfig {
        request_timeout: config.request_timeout.min(REQUEST_MAX),
        connect_timeout: config.connect_timeout.min(REQUEST_MAX),
        ..config
    };
    let client = connect_with(common, config).await?;
    let mut collector = collect::Collector::new(client, http);
    let first = collector.look().await?;
    if !args.once && common.output == output::Format::Table && live::has_terminal() {
        live::run(collector, first, pace).await?;
        return Ok(ExitCode::SUCCESS);
    }
    tokio::time::sleep(pace).await;
    let second = collector.look().await?;
    let model = model::Model::between(Some(&first), &second);
    output::print(common.output, &model, |model| render::report(model, args.max))?;
    Ok(ExitCode::SUCCESS)
}
