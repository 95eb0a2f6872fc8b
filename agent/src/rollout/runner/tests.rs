use ichor_api::operation::OperationPhase::{self, Complete};
use serde_json::json;

use super::*;
use crate::runtime::testing::{offline, operation};

async fn runner(ctx: &Context) -> Runner<'_> {
    Runner::new(
        ctx,
        Arc::new(OperationState::new(&ctx.settings, ())),
        operation("rollout"),
        "demo",
    )
    .await
}

/// A rolling reboot of workers in these phases.
fn rollout(phases: &[OperationPhase]) -> TalosOperation {
    let entry = |(at, phase)| json!({"name": format!("worker-{at}"), "phase": phase});
    let machines: Vec<_> = phases.iter().enumerate().map(entry).collect();
    let object = json!({
        "metadata": {"name": "rollout", "namespace": "default", "uid": "rollout"},
        "spec": {"clusterRef": {"name": "demo"}, "reboot": {"target": {}}},
        "status": {"phase": "Running", "machines": machines},
    });
    serde_json::from_value(object).unwrap()
}

async fn end_task(runner: &mut Runner<'_>) {
    let ended = runner.tasks.join_next_with_id().await.unwrap();
    runner.note_end(ended);
}

#[tokio::test(start_paused = true)]
async fn a_machine_has_one_task_and_is_retried_only_after_a_pause() {
    let (ctx, rollout) = (offline(), rollout(&[Pending]));
    let mut runner = runner(&ctx).await;
    runner.spawn(&rollout, "worker-0");
    runner.spawn(&rollout, "worker-0");
    assert_eq!(runner.tasks.len(), 1);

    end_task(&mut runner).await;
    runner.spawn(&rollout, "worker-0");
    assert_eq!(
        (runner.tasks.len(), ctx.metrics.reconcile_errors.get()),
        (0, 1)
    );

    tokio::time::sleep(runner.poll()).await;
    runner.spawn(&rollout, "worker-0");
    assert_eq!(runner.tasks.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_finished_machine_ends_the_pauses_of_the_others() {
    let ctx = offline();
    let mut runner = runner(&ctx).await;
    for (name, outcome) in [
        ("waits", Outcome::After(Duration::from_mins(1))),
        ("ends", Outcome::Done),
    ] {
        let task = runner.tasks.spawn(async move { Ok(outcome) });
        runner.running.insert(task.id(), name.to_owned());
        end_task(&mut runner).await;
        assert_eq!(runner.due.keys().collect::<Vec<_>>(), [name]);
    }
}

#[tokio::test]
async fn without_a_cluster_the_waiting_machines_are_ended_in_batches() {
    let mut phases = [Pending; 20];
    phases[0] = Complete;
    let ctx = offline();
    let state = OperationState::new(&ctx.settings, ());
    let proposal = propose(&ctx, &state, &rollout(&phases), None, &Survey::default()).await;
    let expected: Vec<_> = (1..=BATCH).map(|at| format!("worker-{at}")).collect();
    assert_eq!(proposal.machines, expected);
}
