//! The facts and steps of an installation. No I/O.

#![allow(missing_docs, reason = "public only for the model checker")]

use ichor_api::conditions::IntentStep;
use ichor_api::obstacle::Obstacle;

use crate::probe::facts::IntentFacts;

/// How far a machine's installation has got.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum InstallFact {
    /// There is nothing to install, or it is installed.
    #[default]
    Settled,
    /// The machine already runs the requested image.
    Unnecessary,
    /// The next step, or the verification of the boot, has to wait.
    Blocked(Obstacle),
    NeedsPull,
    /// The configuration omits Kubernetes images, which would follow the new Talos' defaults.
    NeedsPins,
    NeedsInstall,
    /// The operation has an intent for one of the two calls.
    Sent(Evidence),
    /// The operation has not paused for this failure yet.
    Failed(Obstacle),
    /// The machine booted the image without the operation's request, and so ended this boot.
    Booted(String),
    /// The operation has paused, because the machine booted another image.
    FellBack,
    /// A return has booted the image of the undone upgrade, and has yet to install its own.
    Passed,
    /// A return has booted the previous image after a failed installer, and has yet to record that.
    Returned,
}

/// What the machine shows of a call whose response was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The log has the installer's exit code.
    Exited(i32),
    /// The log is complete, and shows no installer.
    NotStarted,
    /// The images are pinned, or the machine has booted since.
    Visible,
    /// The installer is running, or the log is unreadable or incomplete.
    Inconclusive,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstallStep {
    /// Release the lock, uncordon the Node and retry later.
    Block(Obstacle),
    /// Pause for a failed installation, and record that on the machine.
    Pause(Obstacle),
    /// Give the machine a second turn in the rollout.
    Requeue,
    /// Record that the previous image is the expected result.
    AcceptReturn,
    Pull,
    Pin,
    Install,
    /// Wait for evidence, with the lock held.
    Await,
    /// Clear the intent and record the result.
    Settle(Evidence),
}

/// Determines the outcome of a call. An unchanged machine proves nothing, because a successful
/// installation changes neither its boot nor its version.
pub fn settle(intent: &IntentFacts, evidence: Evidence) -> InstallStep {
    let is_over = intent.settle_due && !intent.sender_may_live;
    match evidence {
        _ if intent.never_sent => InstallStep::Settle(Evidence::NotStarted),
        Evidence::NotStarted | Evidence::Inconclusive if !is_over => InstallStep::Await,
        evidence => InstallStep::Settle(evidence),
    }
}

pub fn is_install_call(call: IntentStep) -> bool {
    matches!(call, IntentStep::Install | IntentStep::PinImages)
}
