//! Model-checks two removals from four control planes, with one agent or two that both act as
//! leader. Agents crash, freeze and lose responses; machines reboot, rejoin, lose power and fail.
//!
//! # Production code
//!
//! Production code makes every decision: `remove::decide::next` for each pass and for the recheck
//! after the permit, `ichor_lock::protocol` (`decide`, `acquisition`, `still_held`,
//! `in_force`, `intent_in_time`, `may_send`, `renewal`, `release`) for the lock, and
//! `ichor_rules::etcd` (`live_etcd`, `member_owners`) for the rules. The model supplies the rest:
//! the steps that carry out a decision (`engine/send.rs`), the lock's view (`engine/view.rs`), the
//! API server, the machines and their etcd.
//!
//! # Steps
//!
//! A pass that sends nothing is one step: its reads and the resulting status write. A pass that
//! sends a call has one step for each of: read and write the intent; renew the lock and read again;
//! check the permit and send; the call takes effect; its response arrives or is lost. Checking the
//! rules without the lock is one step; acquiring the Lease and then reading other intents is
//! another. Two actions share a step only if any event between them is equivalent to one before or
//! after both. A comment at each such place gives the reason.
//!
//! Anything may happen between two steps, for any length of time. A frozen process simply takes no
//! steps. Writes to a TalosMachine are compare-and-swap, so a stale write has no effect. A call
//! takes effect at any time before its deadline, or never, whatever happens to its sender. A reboot
//! drops the calls sent to that machine. States that differ only in the order of the agents or
//! removals are merged.
//!
//! # Assumptions
//!
//! - **No process freezes between the permit's last check and the send.** Talos accepts no
//!   fencing token, so a client cannot close this gap. [`Rules::no_freeze_before_the_send`] is this
//!   assumption, and [`freeze_just_before_the_send_is_a_known_gap`] shows the result without it: a
//!   freeze that lasts while the machine reboots and rejoins is enough to reset a member.
//! - All monotonic clocks run at the same rate (the lock's margin covers drift), a machine needs
//!   a tick to boot, and a call is sent in the tick of its permit (10 s, compared with minutes).
//! - A joining member votes immediately; the learner phase is omitted. A member that was removed
//!   by ID but kept its data does not rejoin automatically, and its etcd exits at every start.
//!   etcd commits a removal only if it has a quorum when the call takes effect.
//! - The drain succeeds immediately. Rules that count approved objects are skipped, because that
//!   count requires an API server. The same limits are checked against etcd.
//! - A machine counts as dead and as long unhealthy based on how long it was actually unreachable,
//!   which is the earliest that any process could conclude this.
//!
//! The regular tests allow few faults. `make proof` combines more of them.

mod explore;
mod facts;
mod replacement;
mod rollout;
mod steps;
mod world;

use explore::{every_state_reaches, safe, violated};
use steps::{Removals, Rules};
use world::{Broken, Budget, Timing};

fn model(agents: usize, removals: usize, budget: Budget) -> Removals {
    Removals {
        agents,
        machines: removals,
        budget,
        timing: Timing::new(0),
        rules: Rules::default(),
    }
}

#[test]
fn concurrent_removals_keep_the_declared_count_despite_crashes_and_lost_responses() {
    safe(&model(
        1,
        2,
        Budget {
            crashes: 1,
            lost: 1,
            ..Budget::default()
        },
    ));
}

#[test]
fn two_leaders_never_remove_two_of_four() {
    safe(&model(2, 2, Budget::default()));
}

#[test]
fn one_removal_survives_a_machine_that_power_cycles_and_joins_again() {
    safe(&model(
        1,
        1,
        Budget {
            cycles: 2,
            crashes: 1,
            resets: 1,
            ..Budget::default()
        },
    ));
}

#[test]
#[ignore = "make proof: large state space"]
fn two_agents_on_one_removal_send_one_reset() {
    safe(&model(
        2,
        1,
        Budget {
            cycles: 1,
            resets: 1,
            ..Budget::default()
        },
    ));
}

#[test]
fn dead_machine_is_removed_by_id_and_returns_safely() {
    safe(&model(
        1,
        2,
        Budget {
            off: 1,
            on: 1,
            consents: 1,
            ..Budget::default()
        },
    ));
}

#[test]
fn failure_of_another_voter_never_leads_to_lost_quorum() {
    safe(&model(
        1,
        2,
        Budget {
            failures: 1,
            crashes: 1,
            lost: 1,
            ..Budget::default()
        },
    ));
}

#[test]
#[ignore = "make proof: large state space"]
fn every_state_can_finish_or_block_with_a_reason() {
    every_state_reaches(
        &model(
            1,
            1,
            Budget {
                cycles: 1,
                crashes: 1,
                resets: 1,
                off: 1,
                ..Budget::default()
            },
        ),
        Removals::at_rest,
    );
    every_state_reaches(&model(2, 2, Budget::default()), Removals::at_rest);
    // A reboot drops the leave call, the member is removed by ID, and the machine reboots again
    // with the removed member's data.
    let twice = Budget {
        cycles: 2,
        ..Budget::default()
    };
    every_state_reaches(&model(1, 1, twice), Removals::at_rest);
}

#[test]
#[ignore = "make proof: millions of states"]
fn proof_two_agents_and_two_removals_with_more_faults() {
    let some = |deadline: u8, change: fn(&mut Budget)| {
        let mut budget = Budget::default();
        change(&mut budget);
        safe(&Removals {
            timing: Timing::new(deadline),
            ..model(2, 2, budget)
        })
    };
    let states = [
        // Calls that outlive the Lease under which they were sent.
        some(2, |_| {}),
        some(1, |b| b.failures = 1),
        some(0, |b| {
            b.replaced = 1;
            b.lost = 1;
        }),
        some(0, |b| b.cycles = 1),
        some(0, |b| {
            b.off = 1;
            b.on = 1;
        }),
    ];
    let states: usize = states.iter().sum();
    println!("proof: {states} states of two removals by two agents: 0 failed");
}

#[test]
#[ignore = "make proof: millions of states"]
fn proof_one_removal_with_combined_faults() {
    let all = Budget {
        crashes: 1,
        replaced: 1,
        lost: 1,
        cycles: 1,
        off: 1,
        on: 1,
        failures: 0,
        resets: 1,
        consents: 1,
    };
    let states = safe(&model(1, 1, all));
    println!("proof: {states} states of one removal with everything at once: 0 failed");
    let no_answer_lost = Budget { lost: 0, ..all };
    let states = every_state_reaches(&model(1, 1, no_answer_lost), Removals::at_rest);
    println!("proof: {states} states of one removal, each with a way to its end: 0 failed");
}

// Each safeguard is necessary: disabling it produces a counterexample.

#[test]
fn skipping_the_recheck_after_the_permit_wipes_a_rejoined_machine() {
    let mut model = model(
        1,
        1,
        Budget {
            cycles: 1,
            ..Budget::default()
        },
    );
    model.rules.look_after_the_permit = false;
    violated(&model, Broken::ResetOfMember);
}

#[test]
fn ignoring_unsettled_intents_overtakes_a_call_in_flight() {
    let mut model = model(
        1,
        2,
        Budget {
            lost: 1,
            ..Budget::default()
        },
    );
    model.rules.unsettled_intents_hold_up_an_acquirer = false;
    violated(&model, Broken::DeclaredCount);
}

#[test]
fn skipping_the_recount_under_the_lock_breaks_the_declared_count() {
    let mut model = model(1, 2, Budget::default());
    model.rules.recount_under_the_lock = false;
    violated(&model, Broken::DeclaredCount);
}

#[test]
fn settling_too_early_lets_a_late_call_break_the_declared_count() {
    let mut model = model(
        1,
        2,
        Budget {
            lost: 1,
            ..Budget::default()
        },
    );
    model.timing = Timing::new(3);
    model.rules.settling_waits_for_late_calls = false;
    violated(&model, Broken::DeclaredCount);
}

#[test]
fn freeze_just_before_the_send_is_a_known_gap() {
    let mut model = model(
        2,
        1,
        Budget {
            cycles: 1,
            ..Budget::default()
        },
    );
    model.rules.no_freeze_before_the_send = false;
    violated(&model, Broken::ResetOfMember);
}
