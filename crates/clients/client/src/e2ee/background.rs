//! The device's background task. It runs whether or not the application reads its events.

use super::jobs::Task;
use super::{Device, RETRY_DELAY};
use crate::events::Arrival;

impl Device {
    pub(super) async fn run_background(self) {
        let host = &self.0.host;
        loop {
            tokio::select! {
                task = host.jobs.next() => self.spawn(Box::pin(self.clone().run_task(task))),
                arrival = host.events.next_arrival() => match arrival {
                    Arrival::Session => {
                        self.0.caught_up.lock().clear();
                        self.0.core.on_connected();
                    }
                    Arrival::Events(id) => self.spawn(Box::pin(self.clone().decrypt_events(id))),
                },
            }
        }
    }

    async fn run_task(self, task: Task) {
        let result = match &task {
            Task::Core(job) => self.call(self.0.core.run(job)).await,
            Task::Acknowledge(id) => self.send_receipts(*id).await,
        };
        self.0.host.jobs.finish(&task);
        if let Err(error) = result {
            tracing::debug!(?task, %error, "a background job failed");
            if error.code().is_retryable() {
                self.0.host.jobs.schedule(task, RETRY_DELAY);
            }
        }
    }
}
