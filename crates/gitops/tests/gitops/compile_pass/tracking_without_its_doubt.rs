use ichor_gitops::{Tracking, TrackingDecision};

fn manager(decision: TrackingDecision) -> Option<Tracking> {
    match decision {
        TrackingDecision::Known(tracking) => Some(tracking),
        TrackingDecision::CannotTell(_) => None,
    }
}

fn main() {}
