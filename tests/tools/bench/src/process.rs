//! Reads a process's CPU time and memory from `/proc`.

use std::fs;

use ichor_bed::bed::Bed;
use ichor_bed::error::{BedError, Result};

/// The unit of the times in `/proc/PID/stat` (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

#[derive(Clone, Copy, Debug)]
pub struct Process {
    pub pid: u32,
}

impl Process {
    /// The first running agent of `bed`.
    pub async fn agent(bed: &Bed) -> Result<Self> {
        let agents = bed.agents()?.status().await;
        let pid = agents.iter().find_map(|agent| agent.pid?.try_into().ok());
        pid.map(|pid| Self { pid })
            .ok_or_else(|| BedError::Refused("no agent is running".to_owned()))
    }

    /// The benchmark itself, which also runs the simulators and the proxy.
    pub fn current() -> Self {
        Self {
            pid: std::process::id(),
        }
    }

    /// The user and system time of all threads.
    pub fn cpu_seconds(self) -> Result<f64> {
        self.read("stat", |stat| {
            // The second field is the program's name, which can contain spaces.
            let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
            let mut next = || times.next()?.parse::<f64>().ok();
            Some((next()? + next()?) / TICKS_PER_SECOND)
        })
    }

    pub fn resident_mib(self) -> Result<f64> {
        self.memory("VmRSS:")
    }

    /// The highest resident memory since the start, or since [`reset_peak`](Self::reset_peak).
    pub fn peak_mib(self) -> Result<f64> {
        self.memory("VmHWM:")
    }

    pub fn reset_peak(self) -> Result<()> {
        let path = format!("/proc/{}/clear_refs", self.pid);
        fs::write(&path, "5").map_err(|e| BedError::file(path, e))
    }

    fn memory(self, field: &str) -> Result<f64> {
        self.read("status", |status| {
            let value = status.lines().find_map(|line| line.strip_prefix(field))?;
            Some(value.split_whitespace().next()?.parse::<f64>().ok()? / 1024.0)
        })
    }

    fn read(self, file: &str, parse: impl Fn(&str) -> Option<f64>) -> Result<f64> {
        let path = format!("/proc/{}/{file}", self.pid);
        let text = fs::read_to_string(&path)
            .map_err(|e| BedError::io(format!("process {} has exited", self.pid), e))?;
        parse(&text).ok_or_else(|| BedError::Refused(format!("failed to parse {path}")))
    }
}
