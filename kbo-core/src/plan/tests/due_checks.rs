//! Which checks a plan has, and which of them it prints.

use super::*;

fn with_proof(mut plan: Plan) -> Plan {
    plan.serving = Some(PlannedServing::default());
    plan
}

#[test]
fn a_plan_prints_a_check_only_where_there_is_something_to_check() {
    let (up, down) = (all(ContainerState::Running), all(ContainerState::Stopped));
    let restart = |cluster| Plan::power(run(), Operation::Restart, &[], &cluster, &up);
    let (one, two, stacked) = (restart(kafka()), restart(pair()), restart(stack()));
    let start = Plan::power(run(), Operation::Start, &[], &kafka(), &down);
    let creation = Plan::create(run(), |_| Some(Creation::Replacement), |_| true, &kafka(), &down);
    let rolling = Plan::rolling(run(), &[], &pair(), &up);
    let restored = |cluster| with_proof(restore(&cluster, &up));
    let (one_back, two_back, stack_back) = (restored(kafka()), restored(pair()), restored(stack()));
    let back_while_down = restore(&kafka(), &down);
    for (words, with, without) in [
        ("what was stopped is still down", &two, &one),
        ("nobody has started a broker", &two, &one),
        ("the others are a quorum", &rolling, &two),
        ("the nodes are still stopped", &one_back, &back_while_down),
        ("have not run side by side", &two_back, &one_back),
        ("the companions have stayed down", &stack_back, &one_back),
        ("still run on their restored data", &stack_back, &one_back),
        ("the companions still run\n", &stacked, &one),
        ("the topics that have grown", &stack_back, &one_back),
        ("the topics and records that it had", &one, &start),
        ("advertised addresses work as before", &one, &creation),
    ] {
        assert!(with.to_string().contains(words), "{words}: {with}");
        assert!(!without.to_string().contains(words), "{words}: {without}");
    }
}

#[test]
fn a_restore_reads_what_its_proof_needs_and_a_later_start_recalls_it() {
    let due = |plan: Plan| {
        let checks = [
            Check::RecallRestore,
            Check::ReadProducerIds,
            Check::ReadRestored,
            Check::AmendMetadata,
        ];
        checks.map(|check| check.is_due(&plan))
    };
    let start = Plan::power(run(), Operation::Start, &[], &kafka(), &all(ContainerState::Stopped));
    assert_eq!(due(start.clone()), [false, false, false, false]);
    assert_eq!(due(with_proof(start)), [true, false, false, true]);
    let whole = with_proof(restore(&kafka(), &all(ContainerState::Running)));
    assert_eq!(due(whole), [false, true, true, true]);
}
