//! A fault as a value: what goes wrong, where, when and for how long. It can be printed, parsed, and left out.

use std::fmt;
use std::str::FromStr;

use super::{MS, Time};
use crate::rng::Rng;

macro_rules! whats {
    ($($variant:ident $name:literal $weight:literal $doc:literal)*) => {
        /// The kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum What {
            $(#[doc = $doc] $variant,)*
        }

        impl What {
            /// All kinds, with their relative frequency.
            pub const ALL: &[(What, u64)] = &[$((What::$variant, $weight)),*];

            pub fn name(self) -> &'static str {
                match self {
                    $(What::$variant => $name,)*
                }
            }
        }
    };
}

whats! {
    Kill "kill" 14 "A process is killed; what it has written stays in the page cache."
    PowerCut "power-cut" 12 "A machine loses power: unflushed data may be lost or torn."
    Blackout "blackout" 3 "All machines lose power at once."
    Pause "pause" 10 "A process is paused (SIGSTOP) and continues later."
    Isolate "isolate" 4 "A broker is cut off from all other nodes."
    LoseController "lose-controller" 3 "The link between a broker and the controllers is cut."
    LosePeer "lose-peer" 4 "The link between two brokers is cut."
    OneWay "one-way" 5 "A link between a broker and another one, or the controllers, is cut in one direction."
    Ring "ring" 2 "Brokers and controllers form a ring in which only neighbours can communicate."
    Storm "storm" 4 "Every link loses, delays and duplicates messages, and connections break."
    Reset "reset" 7 "One connection between brokers breaks."
    SilenceController "silence-controller" 4 "The active controller is paused, and another one is elected."
    MoveController "move-controller" 3 "Another controller is elected, but the previous one does not know it yet."
    LoseProposal "lose-proposal" 3 "The outcome of the next metadata proposal stays unknown."
    FenceWrongly "fence-wrongly" 5 "A live broker is fenced by mistake."
    ElectPreferred "elect-preferred" 4 "The preferred replicas are elected as leaders."
    DeleteRecords "delete-records" 3 "Old committed records are deleted."
    StopInOrder "stop-in-order" 4 "A broker is stopped cleanly (SIGTERM)."
    ChangeSetting "change-setting" 5 "A setting of the topic changes."
    Ambush "ambush" 8 "A sequence of faults after which messages of an old epoch arrive in a new one."
    SlowDisk "slow-disk" 2 "All operations on a disk are slow."
    HangDisk "hang-disk" 3 "A write hangs for a long time; the rest of the process goes on."
    FullDisk "full-disk" 3 "A disk is full: a write fails, or the broker refuses records in time."
    BreakDisk "break-disk" 3 "A disk fails from some operation on, and is replaced by an empty one."
    FailSync "fail-sync" 4 "One flush fails; the process is restarted on that disk, and then its machine loses power."
    FlipBit "flip-bit" 2 "A bit of a flushed batch flips on a disk, or a few bytes become zeros."
    LoseCaches "lose-caches" 3 "A process dies, and files that can be rebuilt are missing when it starts."
    KillMember "kill-member" 3 "A member of a group dies and is replaced by a new one."
    PauseMember "pause-member" 3 "A member of a group is paused and continues later."
    MemberLeaves "member-leaves" 2 "A member leaves its group and comes back later."
    RecreateTopic "recreate-topic" 20 "The scratch topic is deleted and created again, in seeds that have one."
    ClockJump "clock-jump" 3 "A machine's wall clock jumps, by up to an hour."
    Move "move" 35 "A partition is reassigned to random brokers, sometimes with another replication factor."
    CancelMove "cancel-move" 10 "The move of a partition is cancelled."
    MoveBack "move-back" 20 "A replica is removed, and added again a moment later."
    AbandonMove "abandon-move" 10 "A half-finished move is cancelled while the ISR is below its minimum."
    Throttle "throttle" 4 "The replication throttle of the leaders or of the followers changes."
    OperatePlan "operate-plan" 25 "A plan of the controller is started, paused, resumed, throttled or cancelled."
    LoseBroker "lose-broker" 10 "A broker and its disk are lost for good, in seeds that can spare a copy."
    Administer "administer" 90 "A careless operator sends a few requests, with plausible or invalid arguments."
    RecoverQuorum "recover-quorum" 8 "The quorum is recovered from a controller that has missed the last entries."
    RestoreBackup "restore-backup" 4 "The quorum is rebuilt from an old backup."
    ToggleTiering "toggle-tiering" 25 "Tiering is enabled for the topic, or sometimes disabled."
    StoreOutage "store-outage" 8 "Every request to the store fails."
    HangStore "hang-store" 4 "The store answers no request for a while."
    ElectStraggler "elect-straggler" 20 "A follower falls behind the bucket, and then wins an unclean election."
    MoveDirectory "move-directory" 90 "A replica is told to move to a random disk of its broker."
    FailDisk "fail-disk" 10 "One of a broker's disks fails, and later returns or is replaced."
    FailOpens "fail-opens" 15 "A process runs out of file descriptors for a while."
    FailWrites "fail-writes" 15 "A few writes or syncs fail on one broker or on all, and the processes keep running."
    DamageFile "damage-file" 120 "A file of a replica is changed, shortened, deleted, unreadable or outdated."
    OldCopy "old-copy" 60 "All disks are copied. The next time, a broker restarts with old or missing files."
    Firewall "firewall" 10 "No follower can reach a broker, whose own connections still work."
    Demote "demote" 40 "An operator demotes a broker from its leaderships or its ISRs, or ends a demotion."
}

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    /// No particular broker.
    All,
    Broker(usize),
    /// The broker that leads this partition when the fault happens.
    LeaderOf(usize),
}

/// One fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub at: Time,
    pub what: What,
    pub whom: Whom,
    /// How long it lasts, if it is a fault that ends.
    pub lasts: Time,
    /// The seed for the random decisions of this fault.
    pub salt: u32,
}

impl Fault {
    /// A random generator for this fault alone, so that leaving out other faults doesn't change it.
    pub fn rng(&self) -> Rng {
        Rng::new(u64::from(self.salt) | 1 << 40)
    }
}

impl fmt::Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for Whom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Whom::All => f.write_str("all"),
            Whom::Broker(broker) => write!(f, "broker:{}", broker + 1),
            Whom::LeaderOf(partition) => write!(f, "leader:{partition}"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |time: Time| format!("{}.{:03}", time / MS, time % MS);
        let (at, lasts) = (ms(self.at), ms(self.lasts));
        write!(
            f,
            "at {at} {} {} for {lasts} salt {:x}",
            self.what, self.whom, self.salt
        )
    }
}

/// A line that describes no fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoFault(pub String);

impl FromStr for Whom {
    type Err = NoFault;

    fn from_str(text: &str) -> Result<Whom, NoFault> {
        let no = || NoFault(format!("{text} is not a valid target"));
        if text == "all" {
            return Ok(Whom::All);
        }
        let (kind, number) = text.split_once(':').ok_or_else(no)?;
        let number: usize = number.parse().map_err(|_| no())?;
        match kind {
            "broker" => number.checked_sub(1).map(Whom::Broker).ok_or_else(no),
            "leader" => Ok(Whom::LeaderOf(number)),
            _ => Err(no()),
        }
    }
}

fn time(text: &str) -> Option<Time> {
    let (whole, part) = text.split_once('.')?;
    let part = part.get(..3).filter(|_| part.len() == 3)?;
    Some(whole.parse::<Time>().ok()? * MS + part.parse::<Time>().ok()?)
}

impl FromStr for Fault {
    type Err = NoFault;

    fn from_str(line: &str) -> Result<Fault, NoFault> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let no = || NoFault(format!("not a fault: {line}"));
        let ["at", at, what, whom, "for", lasts, "salt", salt] = words[..] else {
            return Err(no());
        };
        let named = What::ALL.iter().find(|(one, _)| one.name() == what);
        Ok(Fault {
            at: time(at).ok_or_else(no)?,
            what: named.ok_or_else(no)?.0,
            whom: whom.parse()?,
            lasts: time(lasts).ok_or_else(no)?,
            salt: u32::from_str_radix(salt, 16).map_err(|_| no())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_read_back_as_it_was_printed() {
        for (number, &(what, _)) in What::ALL.iter().enumerate() {
            let fault = Fault {
                at: 1_234_567,
                what,
                whom: [Whom::All, Whom::Broker(2), Whom::LeaderOf(1)][number % 3],
                lasts: 80_001,
                salt: 0x9f3a,
            };
            assert_eq!(fault.to_string().parse(), Ok(fault));
        }
        assert!("at 1.000 kill somebody for 0.000 salt 0".parse::<Fault>().is_err());
    }
}
