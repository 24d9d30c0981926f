//! Starts and ends the tasks that each image calls for: one for each tiered partition that this broker leads, and one for
//! each purge that it carries out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_hosting::tier::{Term, terms};
use klamm_metadata::Image;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::{Leader, LeaderShared, Tier, leader, purge};

pub(super) async fn run(tier: Tier, mut images: watch::Receiver<u64>) {
    let mut purges = BTreeMap::new();
    while let Some(image) = tier.image() {
        follow_leaders(&tier, &image);
        follow_purges(&tier, &image, &mut purges);
        drop(image);
        if images.changed().await.is_err() {
            break;
        }
    }
    tier.stop();
}

fn follow_leaders(tier: &Tier, image: &Image) {
    let mut wanted: BTreeSet<Term> = terms(image, tier.0.config.node).into_iter().collect();
    let mut leaders = tier.0.leaders.lock();
    for (_, ended) in leaders.extract_if(.., |_, leader| !wanted.remove(&leader.term)) {
        ended.task.abort();
    }
    for term in wanted {
        let shared = Arc::new(LeaderShared::default());
        let task = tier.spawn(leader::run(tier.clone(), term, Arc::clone(&shared)));
        leaders.insert(term.prefix.partition, Leader { term, task, shared });
    }
}

fn follow_purges(tier: &Tier, image: &Image, running: &mut BTreeMap<u64, AbortHandle>) {
    let own = image
        .tier_purges()
        .filter(|purge| image.purge_broker(purge.topic) == Some(tier.0.config.node));
    let mut wanted: BTreeMap<u64, _> = own.map(|purge| (purge.id, purge)).collect();
    for (_, ended) in running.extract_if(.., |id, _| wanted.remove(id).is_none()) {
        ended.abort();
    }
    for (id, purge) in wanted {
        running.insert(id, tier.spawn(purge::run(tier.clone(), Arc::clone(purge))));
    }
}
