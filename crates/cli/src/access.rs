//! What each command does to a cluster. No match here has a wildcard, so a new command does not compile until it is
//! classified.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use crate::Command;
use crate::commands::{
    acl, backup, bench, bucket, cluster, config, deadletter, group, mirror, plan, quorum, quota, schema, scrub,
    set_aside, topic, transaction, user,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The command works on this machine's files or processes, or on a bucket, and never uses a profile.
    Local,
    /// The command manages the profiles, so it must also run when the selected profile is broken.
    Profiles,
    Reads,
    /// The command names its profile first, even in a dry run.
    Changes,
}

use Access::{Changes, Local, Profiles, Reads};

pub fn of(command: &Command) -> Access {
    match command {
        Command::Server(_)
        | Command::Format(_)
        | Command::Healthcheck(_)
        | Command::Dev(_)
        | Command::Check(_)
        | Command::Demo(_)
        | Command::Security(crate::security::Command::Init(_))
        | Command::InstallKafkaCommands(_)
        | Command::Completions { .. } => Local,
        Command::Profile(_) => Profiles,
        Command::Consume(args) if args.joins_group() => Changes,
        Command::Consume(_) | Command::Top(_) | Command::Doctor(_) => Reads,
        Command::Produce(_) | Command::Verify(_) => Changes,
        Command::Acl(command) => of_acl(command),
        Command::Backup(command) => of_backup(command),
        Command::Bench(command) => of_bench(command),
        Command::Bucket(command) => of_bucket(command),
        Command::Cluster(command) => of_cluster(command),
        Command::Config(command) => of_config(command),
        Command::Deadletter(command) => of_deadletter(command),
        Command::Group(command) => of_group(command),
        Command::Mirror(command) => of_mirror(command),
        Command::Quorum(command) => of_quorum(command),
        Command::Quota(command) => of_quota(command),
        Command::Schema(command) => of_schema(command),
        Command::Scrub(command) => of_scrub(command),
        Command::SetAside(command) => of_set_aside(command),
        Command::Topic(command) => of_topic(command),
        Command::Transaction(command) => of_transaction(command),
        Command::User(command) => of_user(command),
    }
}

fn of_acl(command: &acl::Command) -> Access {
    use acl::Command as C;
    match command {
        C::List { .. } => Reads,
        C::Create(_) | C::Delete { .. } => Changes,
    }
}

fn of_backup(command: &backup::Command) -> Access {
    use backup::Command as C;
    match command {
        C::Status | C::List { .. } => Reads,
        C::Now | C::Verify | C::Restore(_) => Changes,
    }
}

fn of_bench(command: &bench::Command) -> Access {
    use bench::Command as C;
    match command {
        C::Consume(_) => Reads,
        C::Produce { .. } | C::EndToEnd(_) | C::Rebalance(_) | C::Coordinator(_) | C::Transactions(_) => Changes,
    }
}

fn of_bucket(command: &bucket::Command) -> Access {
    use bucket::Command as C;
    match command {
        C::Check(_) => Local,
        C::Attach(_) | C::TakeOver(_) | C::Relocate(_) | C::Reclaim { .. } | C::Reset { .. } => Changes,
    }
}

fn of_cluster(command: &cluster::Command) -> Access {
    use cluster::Command as C;
    match command {
        C::Describe | C::Disks(_) | C::Moves | C::Why(_) => Reads,
        C::Plan { command } => command.as_ref().map_or(Reads, of_plan),
        C::Drain { .. }
        | C::Balance(_)
        | C::Remove { .. }
        | C::Unregister { .. }
        | C::Cordon(_)
        | C::Uncordon(_)
        | C::Demote(_)
        | C::Undemote { .. }
        | C::Restore(_)
        | C::Upgrade(_) => Changes,
    }
}

fn of_plan(command: &plan::Command) -> Access {
    use plan::Command as C;
    match command {
        C::Show | C::Watch => Reads,
        C::Pause | C::Resume | C::Rate { .. } | C::Cancel => Changes,
    }
}

fn of_config(command: &config::Command) -> Access {
    use config::Command as C;
    match command {
        C::Example | C::Translate(_) => Local,
        C::Describe { .. } => Reads,
        C::Alter { .. } => Changes,
    }
}

fn of_deadletter(command: &deadletter::Command) -> Access {
    use deadletter::Command as C;
    match command {
        C::List(_) | C::Show { .. } => Reads,
        C::Replay(_) => Changes,
    }
}

fn of_group(command: &group::Command) -> Access {
    use group::Command as C;
    match command {
        C::List { .. } | C::Describe { .. } | C::Members { .. } | C::Offsets { .. } | C::Lag { .. } | C::Why { .. } => {
            Reads
        }
        C::ResetOffsets(_) | C::UndoReset(_) | C::Delete { .. } | C::DeleteOffsets(_) => Changes,
    }
}

fn of_mirror(command: &mirror::Command) -> Access {
    use mirror::Command as C;
    match command {
        C::List | C::Status(_) | C::Verify(_) => Reads,
        C::Create(_)
        | C::Promote(_)
        | C::Failover(_)
        | C::Pause(_)
        | C::Resume(_)
        | C::Rate { .. }
        | C::Topics { .. }
        | C::Exclude { .. }
        | C::Recopy(_)
        | C::Delete { .. } => Changes,
    }
}

fn of_quorum(command: &quorum::Command) -> Access {
    use quorum::Command as C;
    match command {
        C::Recover(_) => Local,
        C::Backup(args) if args.is_local() => Local,
        C::Describe | C::Backup(_) => Reads,
        C::Add { .. } | C::Remove { .. } => Changes,
    }
}

fn of_quota(command: &quota::Command) -> Access {
    use quota::Command as C;
    match command {
        C::List => Reads,
        C::Set { .. } | C::Delete { .. } => Changes,
    }
}

fn of_schema(command: &schema::Command) -> Access {
    use schema::Command as C;
    match command {
        C::List { .. } | C::Show { .. } | C::Check(_) => Reads,
        C::Register(_) | C::Delete(_) => Changes,
    }
}

fn of_scrub(command: &scrub::Command) -> Access {
    use scrub::Command as C;
    match command {
        C::Status(_) => Reads,
        C::Run { .. } | C::GiveUp(_) => Changes,
    }
}

fn of_set_aside(command: &set_aside::Command) -> Access {
    use set_aside::Command as C;
    match command {
        C::List(_) | C::Export(_) | C::Discard { .. } => Local,
        C::Import(_) => Changes,
    }
}

fn of_topic(command: &topic::Command) -> Access {
    use topic::Command as C;
    match command {
        C::List { .. } | C::Describe { .. } | C::Tiers { .. } | C::Violations { .. } | C::Why { .. } => Reads,
        C::Create { .. } | C::Alter { .. } | C::Move(_) | C::Delete(_) | C::Restore(_) | C::DeleteRecords(_) => Changes,
    }
}

fn of_transaction(command: &transaction::Command) -> Access {
    use transaction::Command as C;
    match command {
        C::List(_) | C::Describe { .. } => Reads,
        C::Abort(_) => Changes,
    }
}

fn of_user(command: &user::Command) -> Access {
    use user::Command as C;
    match command {
        C::List => Reads,
        C::Create(_) | C::Password(_) | C::Delete { .. } => Changes,
    }
}
