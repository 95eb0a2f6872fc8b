use ichor_gitops::{Tracking, TrackingDecision};

fn write_directly(tracked: TrackingDecision) -> &'static str {
    if tracked == TrackingDecision::Known(Tracking::NotTracked) { "directly" } else { "through Git" }
}

fn main() {}
