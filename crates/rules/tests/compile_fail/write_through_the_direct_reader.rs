use ichor_k8s::DirectReader;

fn writer(reader: &DirectReader) -> kube::Client {
    reader.client.clone()
}

fn main() {}
