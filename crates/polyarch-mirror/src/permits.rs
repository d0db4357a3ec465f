//! A limit that all tables share, with one more permit for each table. A lock on one table then stops no other.

use std::collections::BTreeMap;

use tokio::sync::{Semaphore, SemaphorePermit};

pub(crate) struct Permits {
    shared: Semaphore,
    own: BTreeMap<String, Semaphore>,
}

impl Permits {
    pub(crate) fn new(shared: usize, keyspaces: &[String]) -> Self {
        let own = keyspaces.iter().map(|keyspace| (keyspace.clone(), Semaphore::new(1))).collect();
        Self { shared: Semaphore::new(shared), own }
    }

    pub(crate) async fn acquire(&self, keyspace: &str) -> SemaphorePermit<'_> {
        let permit = tokio::select! {
            biased;
            permit = self.own[keyspace].acquire() => permit,
            permit = self.shared.acquire() => permit,
        };
        permit.expect("the semaphores are never closed")
    }
}
