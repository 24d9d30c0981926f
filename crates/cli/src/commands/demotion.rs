//! `klamm cluster demote` and `undemote`. Both report what the broker still leads or lacks afterwards.

use klamm_client::NodeId;
use klamm_client::admin::{Admin, BrokerHealth, DemotionScope};
use klamm_types::counted;
use serde::Serialize;

use super::connect;
use super::moves::registered;
use crate::failure::Failure;
use crate::{Common, output};

#[derive(clap::Args)]
pub struct Args {
    /// The broker's id. The broker need not respond.
    broker: i32,
    /// Also take the broker out of the ISRs that keep their minimum and at least two members, so that writes no longer
    /// wait for it. New records then have one copy fewer.
    #[arg(long)]
    leave_isr: bool,
}

/// The broker's roles in the partitions that the user may describe.
#[derive(Debug, Default, Serialize)]
struct Roles {
    broker: i32,
    leads: usize,
    in_sync: usize,
    replicas: usize,
}

impl Roles {
    async fn of(admin: &Admin, broker: NodeId) -> Result<Roles, Failure> {
        let mut roles = Roles {
            broker: broker.0,
            ..Roles::default()
        };
        for topic in admin.describe_all_topics().await? {
            for partition in topic.partitions {
                roles.leads += usize::from(partition.leader == Some(broker));
                roles.in_sync += usize::from(partition.isr.contains(&broker));
                roles.replicas += usize::from(partition.replicas.contains(&broker));
            }
        }
        Ok(roles)
    }
}

pub async fn demote(common: &Common, args: &Args) -> Result<(), Failure> {
    let (admin, broker) = (connect(common).await?.admin(), NodeId(args.broker));
    registered(&admin, broker).await?;
    let scope = if args.leave_isr {
        DemotionScope::Replicas
    } else {
        DemotionScope::Leaders
    };
    admin.demote_broker(broker, scope).await?;
    let roles = Roles::of(&admin, broker).await?;
    output::print(common.output, &roles, |roles| {
        let mut lines = vec![format!("demoted broker {broker}")];
        if roles.leads > 0 {
            let led = counted(roles.leads, "partition");
            lines.push(format!("it still leads {led}, until an undemoted replica is in sync"));
        }
        match roles.in_sync {
            0 => {}
            count if args.leave_isr => lines.push(format!(
                "it stays in {}, which would be too small without it",
                counted(count, "ISR")
            )),
            count => lines.push(format!(
                "it stays in {}, so writes still wait for it; --leave-isr ends that",
                counted(count, "ISR")
            )),
        }
        lines.join("\n")
    })
}

pub async fn undemote(common: &Common, broker: NodeId) -> Result<(), Failure> {
    let admin = connect(common).await?.admin();
    registered(&admin, broker).await?;
    let all = admin.describe_broker_health().await?;
    let before: Option<&BrokerHealth> = all.iter().find(|health| health.broker == broker);
    admin.undemote_broker(broker).await?;
    let roles = Roles::of(&admin, broker).await?;
    output::print(common.output, &roles, |_| match before {
        Some(health) if health.demotion().is_none() => format!("broker {broker} was not demoted"),
        Some(health) if health.is_slow => format!(
            "ended the demotion of broker {broker}, which was slow in the last seconds; if it still is, the controller \
             will demote it again unless klamm.slow.broker.action is report"
        ),
        _ => format!("ended the demotion of broker {broker}, which gets its leaderships back once it is in sync"),
    })
}
