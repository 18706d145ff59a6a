//! Work that blocks, for async code.

use std::any::Any;

use tokio::task::{JoinError, spawn_blocking};

type Done = Box<dyn Any + Send>;

/// Runs `work` on a thread that may block.
///
/// tokio compiles its machinery for each type of closure, and kbo has more than a hundred. Boxed, they are all of one type.
///
/// # Errors
/// The work has panicked, or the runtime is ending.
pub async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let work: Box<dyn FnOnce() -> Done + Send> = Box::new(|| Box::new(work()));
    let done = spawn_blocking(work).await?;
    Ok(*done.downcast().expect("it is what the work has returned"))
}
