use ichor_k8s::DirectReader;
use ichor_rules::ApprovedControlPlanes;

async fn ask(_: &DirectReader) -> usize {
    let counted = ApprovedControlPlanes { counted: vec!["cp-1".into()], target_counts: true };
    counted.n()
}

fn main() {}
