//! The `/readyz` endpoint of each control plane.

use std::io::{Error, ErrorKind};
use std::sync::Weak;

use ichor_fake_talos::Node;
use ichor_upgrade::kubernetes::Component;
use kube::client::Body;

use super::{Partial, World};

/// `/readyz` also waits for the etcd member on the same machine.
const HANGING: [Partial; 3] = [
    Partial::HungApiServer,
    Partial::BlockedPeerPort,
    Partial::FrozenEtcd,
];

/// A client for the API server at the address in `config`.
pub fn client(world: Weak<World>, config: &kube::Config) -> kube::Client {
    assert_eq!(config.tls_server_name.as_deref(), Some("kubernetes"));
    let server = config.cluster_url.authority().unwrap().to_string();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        assert_eq!(request.uri(), "/readyz");
        let status = world.upgrade().and_then(|world| world.readyz(&server));
        let hangs = world.upgrade().is_some_and(|world| {
            world
                .server_at(&server)
                .is_some_and(|m| HANGING.iter().any(|fault| world.has_fault(*fault, &m.name)))
        });
        let response = status.map(|status| {
            http::Response::builder()
                .status(status)
                .body(Body::empty())
                .unwrap()
        });
        async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            response.ok_or(Error::from(ErrorKind::ConnectionRefused))
        }
    });
    kube::Client::new(service, "default")
}

impl World {
    fn server_at(&self, server: &str) -> Option<&Node> {
        let mut machines = self.sim.nodes().iter().map(AsRef::as_ref);
        machines.find(|m: &&Node| format!("{}:6443", m.address()) == server && m.serves_api())
    }

    fn readyz(&self, server: &str) -> Option<u16> {
        let machine = self.server_at(server)?;
        if self.faults().rejects_readyz {
            return Some(401);
        }
        let (image, _) = machine.running_image(Component::ApiServer)?;
        let faults = self.faults();
        let fails = faults
            .readyz_fails_on
            .is_some_and(|tag| image.ends_with(tag));
        (!faults.blocks_readyz).then_some(if fails { 500 } else { 200 })
    }
}
