//! What must hold for a classic group after every change.

use klamm_types::Moment;

use super::group::{Age, Group, Member, State, Waits};

impl Group {
    /// Checks what must hold after every change.
    pub fn validate(&self) -> Result<(), String> {
        self.validate_state()?;
        self.validate_names()?;
        for member in self.members.values() {
            self.validate_member(member)
                .map_err(|broken| format!("member {}: {broken}", member.member))?;
        }
        Ok(())
    }

    fn validate_state(&self) -> Result<(), String> {
        let joining = matches!(self.state, State::PreparingRebalance(_));
        let generation = matches!(self.state, State::CompletingRebalance | State::Stable);
        ensure(
            self.is_empty() == self.members.is_empty() || joining,
            "it is empty if and only if it has no members",
        )?;
        ensure(self.generation >= 0, "the generation is not negative")?;
        ensure(!generation || self.generation > 0, "a generation has begun")?;
        ensure(
            !generation || self.protocol.is_some(),
            "members of a generation agree on a protocol",
        )?;
        ensure(
            !self.is_empty() || self.protocol.is_none(),
            "an empty group has no protocol",
        )?;
        ensure(
            self.members.is_empty() || self.protocol_type.is_some(),
            "members have a protocol type",
        )?;
        ensure(
            self.leader.is_some() != self.members.is_empty(),
            "members have a leader",
        )?;
        ensure(
            self.unsynced.is_empty() == self.sync_deadline.is_none(),
            "members that must sync have a deadline",
        )?;
        ensure(self.unsynced.is_empty() || generation, "syncing needs a generation")?;
        ensure(
            self.rebalancing_since.is_some() == (joining || self.state == State::CompletingRebalance),
            "a running rebalance has a start time",
        )
    }

    fn validate_names(&self) -> Result<(), String> {
        if let Some(leader) = &self.leader {
            ensure(self.members.contains_key(leader), "the leader is a member")?;
        }
        for member in &self.unsynced {
            ensure(self.members.contains_key(member), "only members must sync")?;
        }
        for (member, deadline) in &self.pending {
            ensure(!self.members.contains_key(member), "a pending id is not a member's id")?;
            ensure(
                self.alarm.is_some_and(|alarm| alarm <= *deadline),
                "the alarm covers every pending id",
            )?;
        }
        for (instance, member) in &self.instances {
            let holder = self.members.get(member).and_then(|member| member.instance.as_ref());
            ensure(holder == Some(instance), "an instance id belongs to its holder")?;
        }
        let with_instance = self.members.values().filter(|member| member.is_static()).count();
        ensure(with_instance == self.instances.len(), "an instance id has one holder")
    }

    fn validate_member(&self, member: &Member) -> Result<(), String> {
        let ends_in_time = |session: Moment| self.alarm.is_some_and(|alarm| alarm <= session);
        ensure(member.session.is_none_or(ends_in_time), "the alarm covers its session")?;
        ensure(!member.protocols.is_empty(), "it offers a protocol")?;
        match (member.waits, member.age) {
            (Waits::Nothing | Waits::Join(_), Age::New) | (Waits::Nothing, Age::Known) => {
                ensure(member.session.is_some(), "it has a session")?;
            }
            (_, Age::Known) => ensure(member.session.is_none(), "it has no session while its call waits")?,
            (Waits::Sync(_), Age::New) => return Err("it syncs before it joined".to_owned()),
        }
        match self.state {
            State::Empty => Err("it is in an empty group".to_owned()),
            State::PreparingRebalance(_) => ensure(!matches!(member.waits, Waits::Sync(_)), "it does not sync yet"),
            State::CompletingRebalance => self.validate_in_generation(member),
            State::Stable => {
                ensure(member.waits == Waits::Nothing, "it has been answered")?;
                self.validate_in_generation(member)
            }
        }
    }

    fn validate_in_generation(&self, member: &Member) -> Result<(), String> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        ensure(member.supports(protocol), "it supports the protocol of its generation")?;
        ensure(!member.awaits_join(), "it has joined")?;
        ensure(member.age == Age::Known, "its JoinGroup has been answered")?;
        let synced = !self.unsynced.contains(&member.member);
        ensure(
            synced || member.waits == Waits::Nothing,
            "a member whose SyncGroup waits need not sync",
        )
    }
}

fn ensure(holds: bool, what: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("broken: {what}")) }
}
