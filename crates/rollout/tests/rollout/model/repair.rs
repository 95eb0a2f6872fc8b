//! Checks every order of a reboot, a power failure and a correction on three control planes, all of
//! which have a setting that stops etcd at the next boot. The lock and the trials are modeled.

use std::collections::HashSet;

use ichor_rollout::Machine;
use ichor_rollout::queue::{Open, Peer};
use ichor_rollout::repair::{awaits_repair, borrows_lock};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Setting {
    #[default]
    Wrong,
    OnTrial,
    /// The failure of another member has ended the trial.
    AwaitsTrial,
    Corrected,
}

/// The boot of the first machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Boot {
    #[default]
    Old,
    Ending,
    New,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    settings: [Setting; 3],
    boot: Boot,
    reboot_has_lock: bool,
}

#[derive(Clone, Copy)]
struct Rules {
    borrows_lock: fn(Option<&str>, &str) -> bool,
    awaits_repair: fn(bool, bool) -> bool,
}

#[derive(Debug, PartialEq)]
enum Violation {
    Stuck,
    TwoDisruptions,
}

impl World {
    fn is_down(self) -> bool {
        self.boot != Boot::Old && matches!(self.settings[0], Setting::Wrong | Setting::AwaitsTrial)
    }

    fn may_try(self, at: usize, rules: Rules) -> bool {
        let machine = || Machine {
            control_plane: true,
            ..Machine::default()
        };
        let is_repair = at == 0 && self.is_down();
        let has_begun = self.settings[at] == Setting::AwaitsTrial;
        let peers = (0..3).filter(|&other| other != at).map(|other| {
            let is_on_trial = self.settings[other] == Setting::OnTrial;
            let is_open = is_on_trial
                || (self.settings[other] == Setting::AwaitsTrial && (!has_begun || other < at));
            let gives_way = is_repair && (rules.awaits_repair)(true, is_on_trial);
            Peer {
                machine: machine(),
                open: if is_open && !gives_way {
                    Open::Edited
                } else {
                    Open::None
                },
                failure: None,
                rejects_edits: false,
                edits: Vec::new(),
            }
        });
        let current = if self.boot == Boot::New { "new" } else { "old" };
        (!self.reboot_has_lock || (is_repair && (rules.borrows_lock)(Some("old"), current)))
            && (is_repair || !self.is_down())
            && machine()
                .ahead(&peers.collect::<Vec<_>>(), has_begun, || false)
                .is_none()
    }

    /// The states that follow without a person or a fault.
    fn progress(self, rules: Rules) -> Vec<Self> {
        let mut all = Vec::new();
        for at in 0..3 {
            let mut next = self;
            next.settings[at] = match self.settings[at] {
                Setting::Wrong | Setting::AwaitsTrial if self.may_try(at, rules) => {
                    Setting::OnTrial
                }
                Setting::OnTrial if self.is_down() => Setting::AwaitsTrial,
                Setting::OnTrial => Setting::Corrected,
                _ => continue,
            };
            all.push(next);
        }
        if self.boot == Boot::Ending {
            all.push(Self {
                boot: Boot::New,
                ..self
            });
        } else if self.reboot_has_lock && !self.is_down() {
            all.push(Self {
                reboot_has_lock: false,
                ..self
            });
        }
        all
    }
}

fn check(rules: Rules) -> Result<(), Violation> {
    let (mut open, mut visited) = (vec![World::default()], HashSet::new());
    while let Some(world) = open.pop() {
        let trials = world
            .settings
            .iter()
            .filter(|s| **s == Setting::OnTrial)
            .count();
        if trials + usize::from(world.boot == Boot::Ending) > 1 {
            return Err(Violation::TwoDisruptions);
        }
        let mut next = world.progress(rules);
        if next.is_empty() && (world.settings != [Setting::Corrected; 3] || world.reboot_has_lock) {
            return Err(Violation::Stuck);
        }
        if world.boot == Boot::Old && trials == 0 {
            next.push(World {
                boot: Boot::Ending,
                reboot_has_lock: true,
                ..world
            });
        }
        let mut cycled = World {
            boot: Boot::New,
            ..world
        };
        if cycled.settings[0] == Setting::OnTrial {
            cycled.settings[0] = Setting::AwaitsTrial;
        }
        open.extend(
            next.into_iter()
                .chain([cycled])
                .filter(|world| visited.insert(*world)),
        );
    }
    Ok(())
}

#[test]
fn a_repair_never_waits_for_itself_and_needs_each_rule() {
    use Violation::{Stuck, TwoDisruptions};
    let core = Rules {
        borrows_lock,
        awaits_repair,
    };
    assert_eq!(check(core), Ok(()));
    for (rules, expected) in [
        (
            Rules {
                borrows_lock: |_, _| false,
                ..core
            },
            Stuck,
        ),
        (
            Rules {
                borrows_lock: |_, _| true,
                ..core
            },
            TwoDisruptions,
        ),
        (
            Rules {
                awaits_repair: |_, _| false,
                ..core
            },
            Stuck,
        ),
        (
            Rules {
                awaits_repair: |_, _| true,
                ..core
            },
            TwoDisruptions,
        ),
    ] {
        assert_eq!(check(rules), Err(expected));
    }
}
