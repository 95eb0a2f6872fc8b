use ichor_k8s::DirectReader;

fn writer(reader: &DirectReader) -> DirectReader {
    reader.clone()
}

fn main() {}
