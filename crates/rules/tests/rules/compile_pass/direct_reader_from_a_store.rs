use ichor_k8s::DirectReader;
use kube::Client;

fn reader(client: Client) -> DirectReader {
    DirectReader::new(client)
}

fn main() {}
