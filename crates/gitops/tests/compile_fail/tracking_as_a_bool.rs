use ichor_gitops::TrackingDecision;

fn write_directly(tracked: TrackingDecision) -> &'static str {
    if tracked { "through Git" } else { "directly" }
}

fn main() {}
