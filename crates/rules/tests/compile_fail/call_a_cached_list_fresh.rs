use ichor_api::TalosMachine;
use ichor_k8s::reader::FreshMachines;

fn fresh(cached: Vec<TalosMachine>) -> FreshMachines {
    FreshMachines(cached)
}

fn main() {}
