//! The ways in which a service's sends follow each other.

use std::time::Duration;

use tokio::task::JoinSet;

use crate::Failure;

#[derive(Debug, Clone, Copy)]
pub(super) enum Load {
    /// This many messages a second, each from a task of its own, as a server has for its requests.
    Steady(u32),
    /// This many tasks, each of which awaits a send before it starts the next.
    Callers(u64),
}

impl Load {
    /// Calls `send` with each number below `messages`, and waits for all results.
    pub(super) async fn send<F>(
        self,
        messages: u64,
        send: &(impl Fn(u64) -> F + Clone + Send + 'static),
    ) -> Result<(), Failure>
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let mut tasks = JoinSet::new();
        match self {
            Self::Steady(rate) => {
                let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
                for id in 0..messages {
                    ticks.tick().await;
                    tasks.spawn(send(id));
                    while let Some(result) = tasks.try_join_next() {
                        result??;
                    }
                }
            }
            Self::Callers(callers) => {
                for first in 0..callers {
                    let send = send.clone();
                    let ids = (first..messages).step_by(usize::try_from(callers)?);
                    tasks.spawn(async move {
                        for id in ids {
                            send(id).await?;
                        }
                        Ok(())
                    });
                }
            }
        }
        tasks.join_all().await.into_iter().collect()
    }
}
