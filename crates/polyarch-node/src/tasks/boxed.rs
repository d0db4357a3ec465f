//! The future type that keeps the code of an `async fn` in this crate.

use std::pin::Pin;

/// A future that is compiled where it is boxed. The body of a plain `async fn` is compiled again in each crate that
/// awaits it, with everything generic that it calls and at that crate's optimization level.
///
/// It is `Sync`, unlike `futures_util::future::BoxFuture`, because the public futures that contain it are.
pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;
