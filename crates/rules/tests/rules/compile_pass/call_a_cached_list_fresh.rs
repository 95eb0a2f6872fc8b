use ichor_k8s::DirectReader;
use ichor_k8s::reader::{FreshMachines, ReadError};

async fn fresh(reader: &DirectReader) -> Result<FreshMachines, ReadError> {
    reader.machines_of("default", "demo").await
}

fn main() {}
