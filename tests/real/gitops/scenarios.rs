//! Runs scenarios in sequence from the same initial state, and continues after a failure.

use std::panic::AssertUnwindSafe;
use std::time::Instant;

use futures::FutureExt as _;

use ichor_test_env::TestEnv;

use super::Controller;

pub struct Scenarios<'a> {
    env: &'a TestEnv,
    controller: Controller,
    of: &'static str,
    played: usize,
    failed: Vec<&'static str>,
}

impl<'a> Scenarios<'a> {
    pub fn new(env: &'a TestEnv, controller: Controller, of: &'static str) -> Self {
        Self {
            env,
            controller,
            of,
            played: 0,
            failed: Vec::new(),
        }
    }

    /// Resets the environment and runs one scenario.
    pub async fn play(&mut self, name: &'static str, scenario: impl Future<Output = ()>) {
        println!("  {}: {name}", self.of);
        let began = Instant::now();
        let whole = async {
            self.controller.reset(self.env).await;
            scenario.await;
        };
        let passed = AssertUnwindSafe(whole).catch_unwind().await.is_ok();
        self.played += 1;
        if !passed {
            self.failed.push(name);
        }
        println!(
            "      {}, {:.1} s",
            if passed { "ok" } else { "FAILED" },
            began.elapsed().as_secs_f64()
        );
    }

    /// Prints the number of scenarios and panics if any failed.
    pub fn end(self) {
        println!(
            "proof: {} {} of {}: {} failed",
            self.played,
            if self.played == 1 {
                "scenario"
            } else {
                "scenarios"
            },
            self.of,
            self.failed.len()
        );
        assert!(self.failed.is_empty(), "{:?}", self.failed);
    }
}
