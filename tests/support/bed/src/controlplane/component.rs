//! A control plane program that can be stopped and started again with the same arguments.

use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::error::Result;
use crate::process::{Process, Supervisor};

#[derive(Debug)]
pub(super) struct Component {
    name: &'static str,
    command: Command,
    /// `None` while the component is stopped on purpose.
    process: Mutex<Option<Arc<Process>>>,
}

impl Component {
    pub(super) fn new(name: &'static str, command: Command) -> Self {
        Self {
            name,
            command,
            process: Mutex::default(),
        }
    }

    pub(super) fn start(&self, supervisor: &Arc<Supervisor>) -> Result<Arc<Process>> {
        let mut command = Command::new(self.command.get_program());
        command.args(self.command.get_args());
        let process = Arc::new(supervisor.spawn(self.name, command)?);
        *self.process() = Some(Arc::clone(&process));
        Ok(process)
    }

    pub(super) async fn kill(&self) -> Result<()> {
        let process = self.process().take();
        if let Some(process) = process {
            process.kill().await?;
        }
        Ok(())
    }

    pub(super) fn process(&self) -> MutexGuard<'_, Option<Arc<Process>>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
