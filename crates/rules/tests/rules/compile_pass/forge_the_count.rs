use ichor_k8s::DirectReader;
use ichor_rules::count::{Basis, count};

async fn ask(reader: &DirectReader) -> usize {
    let machines = reader.machines_of("default", "demo").await;
    machines.map_or(0, |machines| count(&machines, "cp-1", Basis::Admission).n())
}

fn main() {}
