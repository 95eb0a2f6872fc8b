use ichor_gitops::TrackingDecision;

fn unread() -> Option<TrackingDecision> {
    Option::default()
}

fn main() {}
