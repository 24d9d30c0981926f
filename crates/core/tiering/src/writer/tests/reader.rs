//! What a restore finds in a tier whose manifests are lost.

use std::future::ready;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use klamm_types::Timestamp;

use super::*;
use crate::survey::{Answer, Extent, Listed, Objects, rebuild_for_reader};

impl Objects for World {
    fn get(&self, address: Address, _: Extent) -> Answer<'_, Bytes> {
        let bytes = self.store.get(&*address.key).cloned();
        Box::pin(ready(bytes.ok_or(StoreError::Lost(address.to_string()))))
    }

    fn list(&self, folder: Address, _: Option<String>) -> Answer<'_, Vec<Listed>> {
        let inside = self.store.iter().filter(|(key, _)| key.starts_with(&*folder.key));
        let listed = inside.map(|(key, bytes)| Listed {
            key: key.clone(),
            size: bytes.len() as u64,
            modified: Timestamp(0),
        });
        Box::pin(ready(Ok(listed.collect())))
    }

    fn folders(&self, _: String) -> Answer<'_, Vec<String>> {
        Box::pin(ready(Ok(vec![self.generation.to_string()])))
    }
}

pub fn finish<T>(survey: impl Future<Output = T>) -> T {
    let Poll::Ready(outcome) = pin!(survey).poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("this store answers at once");
    };
    outcome
}

/// The end of each listed object, and whether that object exists.
fn rebuilt(mut world: World) -> Vec<(i64, bool)> {
    world.store.retain(|key, _| key.ends_with(".data"));
    let manifest = finish(rebuild_for_reader(&world, world.prefix()));
    let describe = |object: &ObjectEntry| (object.end.0, world.store.contains_key(&*object.address.key));
    manifest.unwrap().listing.objects.iter().map(describe).collect()
}

#[test]
fn a_gap_is_listed_as_a_missing_object_unless_no_object_precedes_it() {
    let around = [(10, true), (20, false), (30, true)];
    for (lost, expected) in [(1, around.as_slice()), (0, &[(20, true), (30, true)])] {
        let (mut world, _) = tiered(30);
        let key = Arc::clone(&world.objects()[lost].address.key);
        world.store.remove(&*key);
        assert_eq!(rebuilt(world), expected);
    }
}

#[test]
fn an_upload_that_an_unclean_election_has_abandoned_is_left_out() {
    let (mut world, mut deposed) = tiered(10);
    world.append(10);
    let mut elected = world.elect();
    world.run(&mut deposed, 1);
    let abandoned = world.store.clone();
    world.batches.truncate(12);
    world.append(3);
    world.run(&mut elected, 200);
    world.store.extend(abandoned);
    assert_eq!(rebuilt(world), [(10, true), (15, true)]);
}
