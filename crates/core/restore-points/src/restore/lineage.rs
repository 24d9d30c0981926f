//! Finds the clusters in a bucket. Several clusters may share a prefix, so a guess could restore the wrong one.

use klamm_tiering::Root;
use klamm_types::Uuid;

/// The generations of one cluster, newest first. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lineage(Vec<Root>);

/// Why no cluster is chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoChoice {
    /// No cluster has written there, or none with the wanted generation.
    Absent,
    Ambiguous(Vec<Lineage>),
}

impl Lineage {
    fn ending_at(newest: Root, roots: &[Root]) -> Lineage {
        let parent = |root: &Root| {
            roots
                .iter()
                .find(|other| Some(other.generation) == root.parent)
                .copied()
        };
        // The limit ends a cycle, which only a damaged bucket has.
        Lineage(std::iter::successors(Some(newest), parent).take(roots.len()).collect())
    }

    /// A generation and its ancestors, without the generations that have followed it.
    pub fn until(generation: Uuid, roots: &[Root]) -> Option<Lineage> {
        let newest = roots.iter().find(|root| root.generation == generation)?;
        Some(Lineage::ending_at(*newest, roots))
    }

    /// Every cluster, and each branch of one.
    pub fn all(roots: &[Root]) -> Vec<Lineage> {
        let is_newest = |root: &&Root| roots.iter().all(|other| other.parent != Some(root.generation));
        roots
            .iter()
            .filter(is_newest)
            .map(|&root| Lineage::ending_at(root, roots))
            .collect()
    }

    pub fn newest(&self) -> &Root {
        &self.0[0]
    }

    pub fn generations(&self) -> Vec<Uuid> {
        self.0.iter().map(|root| root.generation).collect()
    }

    /// The last generation of each branch of this cluster. Two recoveries from the same metadata make two branches.
    pub fn tips(&self, roots: &[Root]) -> Vec<Uuid> {
        let is_related = |other: &Lineage| other.0.iter().any(|root| self.contains(root.generation));
        Lineage::all(roots)
            .into_iter()
            .filter(is_related)
            .map(|branch| branch.newest().generation)
            .collect()
    }

    pub fn contains(&self, generation: Uuid) -> bool {
        self.0.iter().any(|root| root.generation == generation)
    }
}

/// The cluster with the `wanted` generation, or else the only one. The asking cluster, whose generations are `own`, is
/// chosen only if it is alone.
///
/// # Errors
/// There is no such cluster, or there are several.
pub fn choose(roots: &[Root], own: &[Uuid], wanted: Option<Uuid>) -> Result<Lineage, NoChoice> {
    let mut found = Lineage::all(roots);
    let is_foreign = |lineage: &Lineage| !own.contains(&lineage.newest().generation);
    match wanted {
        Some(wanted) => found.retain(|lineage| lineage.contains(wanted)),
        None if found.iter().any(is_foreign) => found.retain(is_foreign),
        None => {}
    }
    match found.len() {
        0 | 1 => found.pop().ok_or(NoChoice::Absent),
        _ => Err(NoChoice::Ambiguous(found)),
    }
}
