//! Renders the plan of a reboot or a shutdown.

use crate::plan::disruption::Disruption;
use crate::ui::error::exit;
use crate::ui::format::Format;
use crate::view::render;

impl Disruption {
    /// The text for a dry run. The command that starts the work is left out, because it would lack
    /// the flags of that run.
    pub fn answer(&self, format: &Format) -> Vec<String> {
        match self {
            _ if self.exit_code() != exit::DONE => self.lines(format, false),
            Self::One(plan) => render::answer(plan, format, false),
            Self::Rollout(plan) => plan.answer(format, false),
        }
    }

    pub fn lines(&self, format: &Format, wide: bool) -> Vec<String> {
        match self {
            Self::One(plan) => render::lines(plan, format, wide),
            Self::Rollout(plan) => {
                let next = plan.next.clone().lines();
                plan.answer(format, wide).into_iter().chain(next).collect()
            }
        }
    }
}
