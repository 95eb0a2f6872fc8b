//! Plans a reboot or a shutdown, for `plan` and for the dry run of the command.

use ichor_api::{TalosMachine, TalosOperation};
use serde::Serialize;

use super::rollout::RolloutPlan;
use super::selection::Selection;
use super::{Plan, gather};
use crate::client::session::Session;
use crate::ui::error::Error;

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Disruption {
    One(Box<Plan>),
    Rollout(Box<RolloutPlan>),
}

impl Disruption {
    /// Plans `request`, which `selection` has made for `machines`.
    pub async fn plan(
        session: &Session,
        selection: Selection<'_>,
        machines: &[TalosMachine],
        request: &TalosOperation,
    ) -> Result<Self, Error> {
        // A selection has the document of a rollout, even if only one machine matches.
        if let (Selection::Names([_]), [machine]) = (selection, machines) {
            let plan = gather::plan_for(session, machine, Some(request)).await?;
            return Ok(Self::One(Box::new(plan)));
        }
        let plan = RolloutPlan::read(session, selection, machines, request).await?;
        Ok(Self::Rollout(Box::new(plan)))
    }

    /// What the plan could not check.
    pub fn unseen(&self) -> Vec<&String> {
        match self {
            Self::One(plan) => plan.unseen.iter().collect(),
            Self::Rollout(plan) => plan.unseen.iter().collect(),
        }
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            Self::One(plan) => plan.exit_code(),
            Self::Rollout(plan) => super::exit_code(plan.verdict),
        }
    }
}
