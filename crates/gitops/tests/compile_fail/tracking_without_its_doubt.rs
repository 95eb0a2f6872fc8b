use ichor_gitops::{Tracking, TrackingDecision};

fn manager(decision: TrackingDecision) -> Tracking {
    match decision {
        TrackingDecision::Known(tracking) => tracking,
    }
}

fn main() {}
