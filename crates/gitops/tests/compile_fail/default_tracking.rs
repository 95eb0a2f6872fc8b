use ichor_gitops::TrackingDecision;

fn unread() -> TrackingDecision {
    TrackingDecision::default()
}

fn main() {}
