//! Clients that repeat an operation while a test applies faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use polyarch_client::Client;
use tokio::task::JoinSet;

use crate::coordination::ring::WITHIN;
use crate::support::eventually;

/// One task for each client. The runtime needs worker threads, because the test's own thread blocks.
pub(crate) struct Load<T> {
    tasks: JoinSet<Vec<T>>,
    successes: Arc<AtomicUsize>,
    is_stopped: Arc<AtomicBool>,
}

impl<T: Send + 'static> Load<T> {
    /// `operation` gets a unique name, and returns whether it succeeded and what to record.
    pub(crate) fn start<F: Future<Output = (bool, T)> + Send>(
        clients: impl IntoIterator<Item = Client>,
        operation: impl Fn(Client, String) -> F + Clone + Send + 'static,
    ) -> Self {
        let mut load = Self { tasks: JoinSet::new(), successes: Arc::default(), is_stopped: Arc::default() };
        for (index, client) in clients.into_iter().enumerate() {
            let (operation, successes, is_stopped) =
                (operation.clone(), load.successes.clone(), load.is_stopped.clone());
            load.tasks.spawn(async move {
                let mut records = Vec::new();
                while !is_stopped.load(Ordering::Relaxed) {
                    let (is_success, record) = operation(client.clone(), format!("{index}.{}", records.len())).await;
                    records.push(record);
                    match is_success {
                        true => _ = successes.fetch_add(1, Ordering::Relaxed),
                        false => tokio::time::sleep(std::time::Duration::from_millis(10)).await,
                    }
                }
                records
            });
        }
        load
    }

    /// Waits until `count` more operations have succeeded.
    #[track_caller]
    pub(crate) fn advance(&self, count: usize) {
        let target = self.successes.load(Ordering::Relaxed) + count;
        eventually("operations to succeed", WITHIN, || {
            (self.successes.load(Ordering::Relaxed) >= target).then_some(())
        });
    }

    pub(crate) async fn finish(self) -> Vec<T> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.tasks.join_all().await.into_iter().flatten().collect()
    }
}
