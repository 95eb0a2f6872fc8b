//! Checks that etcd's databases are well below their quota, and advises defragmentation or a higher quota.

use ichor_api::cluster::{AlarmKind, EtcdDatabase, EtcdMemberStatus, EtcdStatus};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_diagnosis::ETCD_STALE_AFTER;
use ichor_diagnosis::advice::talosctl;
use ichor_diagnosis::age::{Clock, seconds_between};
use ichor_rules::etcd::database::{Fullness, Quota, percent};
use ichor_rules::owners::host;
use ichor_text::printable;
use ichor_text::shell::Command;

use super::{Check, Found, State, check, title_of, wrong};
use crate::client::resources::namespace_of;
use crate::view::backup::size;

const RAISED: &str = "etcd has raised NOSPACE and rejects writes";
/// The largest quota that etcd recommends.
const RECOMMENDED_QUOTA: i64 = 8 << 30;

/// A defragmentation is worth its pauses if it frees this percentage of the quota.
const WORTHWHILE_PERCENT: i64 = 10;

/// What is known about `NOSPACE`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NoSpace {
    No,
    Raised,
    /// The agent cannot record any alarm of the etcd that stores the TalosCluster, so an outdated
    /// status may hide this alarm, or `CORRUPT`.
    Possible,
}

pub(super) fn checks(found: &Found, clock: Clock) -> Vec<Check> {
    let checks = found.clusters().filter_map(|cluster| {
        let status = cluster.status.as_ref()?.etcd.as_ref()?;
        let etcd = Etcd {
            found,
            cluster,
            status,
        };
        etcd.check(clock)
    });
    checks.collect()
}

struct Etcd<'a> {
    found: &'a Found,
    cluster: &'a TalosCluster,
    status: &'a EtcdStatus,
}

impl<'a> Etcd<'a> {
    /// `None` until the agent has reported a size or an alarm.
    fn check(&self, clock: Clock) -> Option<Check> {
        let (status, metadata) = (self.status, &self.cluster.metadata);
        let title = title_of("etcd of", metadata);
        let why = Command::new("kubectl ichor why").namespace(namespace_of(metadata));
        if status.leader.is_none() && !status.alarms.is_empty() {
            let message =
                "etcd reports no leader, so its last alarms may be outdated. For the steps:";
            return Some(wrong(title, message, self.found.command(why)));
        }
        // Disarming clears every alarm, so no other alarm may be active.
        if let Some(other) = status.alarms.iter().find(|a| a.alarm != AlarmKind::NoSpace) {
            let message = format!("etcd has raised the alarm {}. For the steps:", other.alarm);
            return Some(wrong(title, message, self.found.command(why)));
        }
        let databases = || status.members.iter().filter_map(|m| Some((m, m.database?)));
        let Some((member, fullest)) = databases().max_by_key(|(_, d)| percent(d.size, d.quota))
        else {
            let result = check(title, State::Wrong, RAISED);
            return (!status.alarms.is_empty()).then(|| self.defragment(result, NoSpace::Raised));
        };
        let now = Fullness::of(fullest.size, fullest.quota);
        let freed = percent(fullest.size - fullest.size_in_use, fullest.quota);
        let helps = freed >= Some(WORTHWHILE_PERCENT)
            && databases().all(|(_, d)| Fullness::of(d.size_in_use, d.quota) < now);
        let observed = status.observed_at.as_ref();
        let stale = observed.filter(|at| {
            seconds_between(at, clock.now) > ETCD_STALE_AFTER
                || super::election::vacant_since(self.found, clock).is_some()
        });
        let result = |state| check(title, state, summary(&member.name, fullest));
        let (alarm, result) = match (now, stale) {
            _ if !status.alarms.is_empty() => {
                (NoSpace::Raised, result(State::Wrong).with_hint(RAISED))
            }
            _ if self.found.evidence.is_etcd_full && self.cluster.is_local() => {
                let hint = format!("These sizes are outdated, because {RAISED}");
                (NoSpace::Possible, result(State::Wrong).with_hint(&hint))
            }
            (Fullness::Critical, Some(at)) if self.cluster.is_local() => {
                let hint = format!(
                    "The agent last updated these sizes {}, so etcd may have raised NOSPACE, which rejects writes",
                    clock.ago(at)
                );
                (NoSpace::Possible, result(State::Wrong).with_hint(&hint))
            }
            (Fullness::Critical, _) => (NoSpace::No, result(State::Wrong)),
            (Fullness::High, _) => (NoSpace::No, result(State::Warning)),
            (Fullness::Normal, _) => return Some(result(State::Ok)),
        };
        // After sudden growth, nothing shows how much of the database is in use.
        let is_unmeasured = alarm == NoSpace::Possible && now < Fullness::Critical;
        let has_room = alarm == NoSpace::Raised && now < Fullness::Critical;
        Some(if is_unmeasured || helps || has_room {
            self.defragment(result, alarm)
        } else {
            self.raise_quota(result, fullest, alarm)
        })
    }

    fn defragment(&self, mut result: Check, alarm: NoSpace) -> Check {
        let members = self.status.members.iter();
        let down: Vec<_> = members
            .filter(|member| !member.learner && !self.is_sound(member))
            .map(|member| member.name.as_str())
            .collect();
        if !down.is_empty() && alarm == NoSpace::No {
            result = result.with_hint(&format!(
                "First fix the unhealthy members ({}), because etcd can lose quorum while another member is paused",
                down.join(", ")
            ));
        } else if self.status.voters < 3 {
            result = result.with_hint("The Kubernetes API pauses during a defragmentation");
        }
        let result = result.with_hint(
            "To free space at every reboot, apply deploy/examples/patches/etcd-defrag.yaml",
        );
        let now = "To defragment one member at a time now, and end any NOSPACE alarm, run this with your talosconfig:";
        result.with_hint(now).with_commands([self.defrag()])
    }

    fn raise_quota(&self, result: Check, fullest: EtcdDatabase, alarm: NoSpace) -> Check {
        let result = result.with_hint("Defragmenting would not free enough space");
        let current = fullest.quota.unwrap_or_default();
        let doubled = current.saturating_mul(2);
        let quota = if current < RECOMMENDED_QUOTA {
            doubled.min(RECOMMENDED_QUOTA)
        } else {
            doubled
        };
        // Without writes, Kubernetes stops compacting, so deleting objects frees nothing.
        if alarm != NoSpace::No {
            // Talos rejects a patch in the other form.
            let stage = [false, true].into_iter().filter_map(|has_document| {
                let has_form = |member: &EtcdMemberStatus| {
                    let facts = self.machine(member).and_then(TalosMachine::installer_facts);
                    facts.is_some_and(|facts| facts.has_etcd_document) == has_document
                };
                let is_wanted = |m: &&EtcdMemberStatus| {
                    (m.database.is_some() || self.is_sound(m)) && has_form(m)
                };
                self.status.members.iter().find(is_wanted)?;
                let stage = talosctl(&self.addresses(is_wanted).join(","), "patch machineconfig");
                let patch = Quota::patch(quota, has_document);
                Some(stage.words("--mode=staged").flag("--patch", patch).into())
            });
            let hint = format!(
                "Raise the quota with the command below, and in any patch that sets it. Then reboot one control plane at a time, the leader last, and wait for its member before the next. A rebooted machine takes no virtual IP while the alarm is active, so use the machines' own addresses. Finally, end the alarm with \"{}\"",
                self.defrag()
            );
            return result.with_hint(&hint).with_commands(stage);
        }
        let (place, metrics) = if self.cluster.is_local() {
            ("", self.found.kubectl("get --raw /metrics"))
        } else {
            (", run in that cluster", "kubectl get --raw /metrics".into())
        };
        let mut machines = self.status.members.iter().filter_map(|m| self.machine(m));
        let has_document =
            machines.any(|m| m.installer_facts().is_some_and(|f| f.has_etcd_document));
        let setting = if has_document {
            "extraArgs of EtcdMemberConfig"
        } else {
            "cluster.etcd.extraArgs"
        };
        // A change that is not staged would end this warning before etcd has the new quota.
        let how = if self.cluster.is_observed() {
            "with talosctl patch machineconfig --mode=staged, and reboot one control plane at a time"
        } else {
            "in a TalosConfigPatch, and run kubectl ichor reboot --pending"
        };
        let hint = format!(
            "Set {} in {setting} to {quota} {how}. Or delete objects, and then defragment. To list the most numerous objects{place}:",
            Quota::ARGUMENT
        );
        let count = "grep -E '^apiserver_(resource|storage)_objects' | sort -g -k 2 | tail";
        let list = format!("{metrics} | {count}");
        result.with_hint(&hint).with_commands([list])
    }

    fn defrag(&self) -> String {
        ichor_diagnosis::advice::defrag_command(&self.addresses(|_| true)).to_string()
            + &self.found.given.context
    }

    /// Whether the member is healthy, apart from an alarm.
    fn is_sound(&self, member: &EtcdMemberStatus) -> bool {
        member.healthy || self.status.alarms.iter().any(|a| a.member_id == member.id)
    }

    fn machine(&self, member: &EtcdMemberStatus) -> Option<&'a TalosMachine> {
        self.found.machines().find(|machine| {
            machine.metadata.namespace == self.cluster.metadata.namespace
                && machine.metadata.name == member.machine
        })
    }

    /// The Talos addresses of some members, the leader last. Never empty.
    fn addresses(&self, is_wanted: impl Fn(&&EtcdMemberStatus) -> bool) -> Vec<&'a str> {
        let all = self.status.members.iter();
        let mut members: Vec<_> = all.filter(is_wanted).collect();
        members.sort_by_key(|member| Some(&member.name) == self.status.leader.as_ref());
        let address = |member: &'a EtcdMemberStatus| {
            let machine = self.machine(member);
            let peer = member.peer_urls.first().map(|url| host(url));
            machine.map(|m| m.spec.address.as_str()).or(peer)
        };
        let mut addresses: Vec<_> = members.into_iter().filter_map(address).collect();
        if addresses.is_empty() {
            addresses.push("CONTROL-PLANE");
        }
        addresses
    }
}

fn summary(member: &str, database: EtcdDatabase) -> String {
    let quota = match (database.quota, percent(database.size, database.quota)) {
        (Some(quota), Some(percent)) => format!("{percent}% of its {} quota", size(quota)),
        _ => "without a quota".to_owned(),
    };
    format!(
        "the database of {} has {} ({} in use), {quota}",
        printable(member),
        size(database.size),
        size(database.size_in_use)
    )
}

#[cfg(test)]
mod tests {
    use ichor_api::cluster::EtcdAlarm;

    use super::super::tests::well;
    use super::*;
    use crate::client::flags::{ConnectionFlags, given};
    use crate::testing::{ago, clock, cluster, control_plane};

    const DEFRAGMENT: &str = "kubectl ichor defrag --nodes cp-2.test,cp-3.test,cp-1.test";

    /// The check of three members that `cp-1` leads. Sizes are percentages of the quota.
    fn checked(size: i64, in_use: i64, change: impl FnOnce(&mut EtcdStatus)) -> Check {
        checks(&found(size, in_use, change), clock()).remove(0)
    }

    fn found(size: i64, in_use: i64, change: impl FnOnce(&mut EtcdStatus)) -> Found {
        let names = ["cp-1", "cp-2", "cp-3"];
        let mut demo = cluster(&names);
        let etcd = demo.status.as_mut().unwrap().etcd.as_mut().unwrap();
        for member in &mut etcd.members {
            member.database = Some(EtcdDatabase {
                size: size << 20,
                size_in_use: in_use << 20,
                quota: Some(100 << 20),
            });
        }
        change(etcd);
        let machines = names.map(|name| {
            let mut machine = control_plane(name);
            machine.spec.address = format!("{name}.test");
            machine
        });
        Found {
            clusters: Ok(Some(vec![demo])),
            machines: Ok(Some(machines.into())),
            ..well()
        }
    }

    fn raise(alarm: AlarmKind) -> impl FnOnce(&mut EtcdStatus) {
        move |etcd| {
            etcd.members[2].healthy = false;
            let member_id = etcd.members[2].id.clone();
            etcd.alarms.push(EtcdAlarm { member_id, alarm });
        }
    }

    #[test]
    fn a_fragmented_database_is_defragmented_with_the_leader_last() {
        assert_eq!(checked(69, 10, |_| {}).state, State::Ok);
        for (size, state) in [(70, State::Warning), (90, State::Wrong)] {
            let check = checked(size, 10, |_| {});
            assert_eq!(check.state, state);
            assert_eq!(check.commands, [DEFRAGMENT]);
        }
    }

    #[test]
    fn the_advised_command_has_only_flags_that_defrag_accepts() {
        let flags = ConnectionFlags {
            context: Some("prod".into()),
            server: Some("https://cp-1.test:6443".into()),
            insecure_skip_tls_verify: true,
            ..ConnectionFlags::default()
        };
        let mut found = found(70, 10, |_| {});
        found.given = given(&flags, "default");
        assert_eq!(
            checks(&found, clock())[0].commands,
            [format!("{DEFRAGMENT} --context prod")]
        );
    }

    #[test]
    fn the_quota_decides_and_not_the_size() {
        for quota in [Some(8 << 30), None] {
            let check = checked(2040, 2040, |etcd| {
                for member in &mut etcd.members {
                    member.database.as_mut().unwrap().quota = quota;
                }
            });
            assert_eq!(check.state, State::Ok, "{check:?}");
        }
    }

    #[test]
    fn an_unhealthy_member_is_named() {
        let check = checked(95, 10, |etcd| {
            etcd.members[2].healthy = false;
            etcd.members[2].database = None;
        });
        assert!(check.message.contains("members (cp-3)"), "{check:?}");
        assert_eq!(check.commands, [DEFRAGMENT]);
    }

    #[test]
    fn a_database_that_is_full_of_data_needs_a_higher_quota() {
        for (size, in_use) in [(85, 70), (70, 69), (90, 89)] {
            let check = checked(size, in_use, |_| {});
            assert!(check.message.contains("to 209715200 in a"), "{check:?}");
            assert!(check.commands[0].starts_with("kubectl get --raw /metrics |"));
        }

        let check = checked(100, 95, raise(AlarmKind::NoSpace));
        assert!(check.message.contains(DEFRAGMENT), "{check:?}");
        assert_eq!(
            check.commands,
            [
                r#"talosctl -n cp-2.test,cp-3.test,cp-1.test patch machineconfig --mode=staged --patch '{"cluster":{"etcd":{"extraArgs":{"quota-backend-bytes":"209715200"}}}}'"#
            ]
        );
    }

    #[test]
    fn advice_about_the_quota_uses_the_form_of_each_machine() {
        let with_document = |mut found: Found| {
            let machines = found.machines.as_mut().unwrap().as_mut().unwrap();
            let status = machines[1].status.as_mut().unwrap();
            status.installer.get_or_insert_default().has_etcd_document = true;
            checks(&found, clock()).remove(0)
        };
        let check = with_document(found(90, 89, |_| {}));
        assert!(check.message.contains("of EtcdMemberConfig"), "{check:?}");

        let check = with_document(found(100, 95, raise(AlarmKind::NoSpace)));
        let [fields, document] = &check.commands[..] else {
            panic!("{check:?}");
        };
        assert!(fields.contains("-n cp-3.test,cp-1.test ") && fields.contains(r#"{"cluster":"#));
        assert!(document.contains("-n cp-2.test ") && document.contains("EtcdMemberConfig"));
    }

    #[test]
    fn nospace_is_disarmed_once_there_is_room() {
        let from_an_older_agent = |etcd: &mut EtcdStatus| {
            raise(AlarmKind::NoSpace)(etcd);
            for member in &mut etcd.members {
                member.database = None;
            }
        };
        for check in [
            checked(100, 10, raise(AlarmKind::NoSpace)),
            checked(100, 10, from_an_older_agent),
        ] {
            assert!(check.message.contains("NOSPACE"), "{check:?}");
            assert_eq!(check.commands, [DEFRAGMENT]);
        }
        let check = checked(10, 10, raise(AlarmKind::NoSpace));
        assert_eq!(check.state, State::Wrong);
        assert_eq!(check.commands, [DEFRAGMENT]);
    }

    #[test]
    fn a_corruption_alarm_is_never_disarmed() {
        let check = checked(100, 10, raise(AlarmKind::Corrupt));
        assert_eq!(check.commands, ["kubectl ichor why -n default"]);

        // The agent could not record the alarm, so its type is unknown.
        let check = checked(99, 10, |etcd| etcd.observed_at = Some(ago(600)));
        assert!(
            check.message.contains("may have raised NOSPACE"),
            "{check:?}"
        );
        assert_eq!(check.commands, [DEFRAGMENT]);
    }
}
