//! A new machine takes over the values that the others run while a patch's new value is unproven.

use super::machine::{KEY, Machine, assert_equivalent, from_secret, inline, object};
use crate::{Context, Effect, ParsedPatch, Wanted, inherit, merge_all};

const ORIGINAL: &str = "machine: {}";

fn file(content: &str) -> String {
    format!("machine: {{files: [{{path: /var/a, op: create, content: {content}}}]}}")
}

fn join(patches: &[ParsedPatch], peer: &Machine) -> Machine {
    let (new, mut values) = (object(), Wanted::new());
    inherit(&mut values, patches, &new, &peer.object);
    let context = Context {
        seal: Some(&KEY),
        peer_configurations: std::slice::from_ref(&peer.active),
        ..Context::new(patches, &new)
    };
    let plan = merge_all(&context, &[], &values, ORIGINAL).unwrap();
    assert_eq!(plan.held, []);
    let mut machine = Machine::new(plan.text.as_deref().unwrap_or(ORIGINAL));
    machine.record = plan.entries;
    machine
}

#[test]
fn a_new_machine_gets_the_running_value_and_not_the_staged_one() {
    for parse in [inline, from_secret] {
        for content in ["short".to_owned(), "long".repeat(1000)] {
            let (running, mut peer) = ([parse("p", &file(&content))], Machine::new(ORIGINAL));
            peer.apply(&running);
            peer.reboot(&running);

            let edited = [parse("p", &file("unproven"))];
            assert_eq!(peer.apply(&edited), [Effect::AtBoot]);
            let mut joined = join(&edited, &peer);
            assert_equivalent(&joined.text, &file(&content));
            assert_eq!(joined.apply(&edited), [Effect::AtBoot]);
            joined.assert_restores(ORIGINAL);
        }
    }
}
