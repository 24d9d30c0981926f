//! The smallest queue consumer: it prints the size of each file whose name arrives in the topic `jobs`.
//!
//! ```text
//! cargo run --example queue_worker -- 127.0.0.1:9092
//! ```
//!
//! The manual's page "Writing applications" shows the same code. `queue.rs` runs slow jobs concurrently.

use klamm_client::Client;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let bootstrap = std::env::args().nth(1).ok_or("expected bootstrap servers")?;
    let client = Client::builder(bootstrap).connect().await?;
    let mut queue = client.queue_consumer_builder("workers").build();
    queue.subscribe(["jobs"])?;
    loop {
        let job = match queue.recv().await {
            Err(error) if error.is_retriable() => continue,
            received => received?,
        };
        let name = String::from_utf8_lossy(job.record().value.as_deref().unwrap_or_default());
        let confirmation = if let Ok(file) = std::fs::metadata(&*name) {
            println!("{name}: {} bytes", file.len());
            job.accept()
        } else {
            println!("{name}: attempt {} failed", job.delivery_count());
            job.release()
        };
        if let Err(error) = confirmation.await {
            eprintln!("unconfirmed: {error}");
        }
    }
}
