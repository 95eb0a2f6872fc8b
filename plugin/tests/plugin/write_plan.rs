//! Tests every combination of write plan inputs against a decision table and an oracle.

use std::collections::BTreeSet;

use ichor_api::cluster::{Approval, GitOpsSpec};
use ichor_gitops::tracking::{
    ArgoCdMark, ArgoCdOwner, CannotTell, FluxKind, FluxMark, FluxOwner, Tracking, TrackingDecision,
};
use kubectl_ichor::internal::write::{
    Action, AfterWrite, AllowDelete, Edit, Policy, PullRequest, Reason, Snapshot, WritePlan,
    plan_write,
};
use kubectl_ichor::internal::{Origin, Source};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tracked {
    Nobody,
    Argo,
    Flux,
    Doubt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cluster {
    Relaxed,
    Strict,
    Missing,
    Doubt,
}

/// How `spec.gitops` compares with the GitOps controller's repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Declared {
    Nothing,
    Empty,
    Same,
    SameWithoutPath,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum From {
    Folder,
    Tag,
    Unreadable,
}

#[derive(Clone, Copy, Debug)]
struct Row {
    action: Action,
    tracked: Tracked,
    cluster: Cluster,
    declared: Declared,
    from: From,
    consent: AllowDelete,
    flag: bool,
}

const ACTIONS: [Action; 9] = [
    Action::Approve,
    Action::Reject,
    Action::UpdatePatch,
    Action::DeletePatch,
    Action::DeleteMachine,
    Action::Upgrade,
    Action::Pause,
    Action::Resume,
    Action::Extensions,
];

fn every_row() -> Vec<Row> {
    let mut rows = Vec::new();
    for action in ACTIONS {
        for tracked in [
            Tracked::Nobody,
            Tracked::Argo,
            Tracked::Flux,
            Tracked::Doubt,
        ] {
            for cluster in [
                Cluster::Relaxed,
                Cluster::Strict,
                Cluster::Missing,
                Cluster::Doubt,
            ] {
                for declared in [
                    Declared::Nothing,
                    Declared::Empty,
                    Declared::Same,
                    Declared::SameWithoutPath,
                    Declared::Other,
                ] {
                    for from in [From::Folder, From::Tag, From::Unreadable] {
                        for live in [false, true] {
                            for in_git in [None, Some(false), Some(true)] {
                                for flag in [false, true] {
                                    rows.push(Row {
                                        action,
                                        tracked,
                                        cluster,
                                        declared,
                                        from,
                                        consent: AllowDelete { live, in_git },
                                        flag,
                                    });
                                }
                            }
                        }
                    }
                }
            }
        }
    }
    rows
}

const MANAGERS: &str = "https://git.example.com/ops/fleet.git";
const FOLDER: &str = "clusters/demo";

fn gitops(declared: Declared) -> Option<GitOpsSpec> {
    let spec = |repository: &str, path: Option<&str>| GitOpsSpec {
        repository: repository.into(),
        branch: Some("trunk".into()),
        path: path.map(str::to_owned),
        provider: None,
        credentials_secret_ref: None,
    };
    match declared {
        Declared::Nothing => None,
        Declared::Empty => Some(spec("", Some("declared"))),
        Declared::Same => Some(spec("git@git.example.com:ops/fleet", Some("declared"))),
        Declared::SameWithoutPath => Some(spec("https://git.example.com/ops/fleet", None)),
        Declared::Other => Some(spec("https://git.example.com/ops/other", Some("declared"))),
    }
}

fn doubt(read: &str) -> CannotTell {
    CannotTell {
        read: read.into(),
        cause: "no (403 Forbidden)".into(),
    }
}

fn decision(tracked: Tracked) -> TrackingDecision {
    TrackingDecision::Known(match tracked {
        Tracked::Nobody => Tracking::NotTracked,
        Tracked::Argo => Tracking::ArgoCd(ArgoCdOwner {
            namespace: "argocd".into(),
            name: "infra".into(),
            mark: ArgoCdMark::Annotation,
        }),
        Tracked::Flux => Tracking::Flux(FluxOwner {
            kind: FluxKind::Kustomization,
            namespace: "flux-system".into(),
            name: "infra".into(),
            mark: FluxMark::Inventory,
        }),
        Tracked::Doubt => {
            return TrackingDecision::CannotTell(doubt("ConfigMap argocd/argocd-cm"));
        }
    })
}

fn origin(from: From) -> Option<Origin> {
    match from {
        From::Folder => Some(Ok(vec![Source {
            repository: MANAGERS.into(),
            branch: Some("main".into()),
            path: FOLDER.into(),
            ..Source::default()
        }])),
        From::Tag => Some(Err("its source is the tag v1.2".into())),
        From::Unreadable => None,
    }
}

fn plan(row: Row) -> WritePlan {
    let gitops = gitops(row.declared);
    let unread = doubt("TalosCluster default/demo");
    let (tracking, origin) = (decision(row.tracked), origin(row.from));
    plan_write(&Snapshot {
        action: row.action,
        namespace: "default",
        name: "m1",
        tracking: &tracking,
        origin: origin.as_ref(),
        policy: match row.cluster {
            Cluster::Relaxed | Cluster::Strict => Policy::Known {
                approval: if row.cluster == Cluster::Strict {
                    Approval::Strict
                } else {
                    Approval::Relaxed
                },
                gitops: gitops.as_ref(),
            },
            Cluster::Missing => Policy::NoCluster,
            Cluster::Doubt => Policy::CannotTell(&unread),
        },
        allow_delete: row.consent,
        override_asked: row.flag,
    })
}

/// A plan without its messages, as both tables below describe it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Answer {
    Direct,
    Refused(&'static str),
    /// The edit in Git, its destination, and whether the live object is written first.
    Propose {
        edit: &'static str,
        to: &'static str,
        written: bool,
    },
    WriteAndLeavePatch,
}

fn edit_word(edit: Edit) -> &'static str {
    match edit {
        Edit::SetFields => "fields",
        Edit::SetFieldsOrAddDocument => "fields or document",
        Edit::AddAllowDelete => "allow-delete",
        Edit::RemoveDocument => "removal",
    }
}

fn place_word(pull_request: &PullRequest) -> &'static str {
    let PullRequest {
        repository,
        branch,
        path,
        declared,
        ..
    } = pull_request;
    match (
        repository.as_str(),
        branch.as_deref(),
        path.as_str(),
        *declared,
    ) {
        (MANAGERS, Some("main"), FOLDER, false) => "its folder",
        (_, Some("trunk"), "declared", true) => "declared folder",
        (_, Some("trunk"), "", true) => "declared root",
        other => panic!("a pull request to nowhere: {other:?}"),
    }
}

fn reason_word(reason: &Reason) -> &'static str {
    match reason {
        Reason::NoRepository => "no repository",
        Reason::Unsuitable => "unsuitable",
        Reason::OtherRepository => "other repository",
        Reason::StrictWithoutRepository => "strict without repository",
        Reason::CannotTell => "cannot tell",
    }
}

fn answer(plan: &WritePlan) -> Answer {
    let propose = |pull_request: &PullRequest, written| Answer::Propose {
        edit: edit_word(pull_request.edit),
        to: place_word(pull_request),
        written,
    };
    match plan {
        WritePlan::Direct => Answer::Direct,
        WritePlan::Refused { reason, .. } => Answer::Refused(reason_word(reason)),
        WritePlan::PullRequest(pull_request) => propose(pull_request, false),
        WritePlan::Override { then } => match then {
            AfterWrite::Propose(pull_request) => propose(pull_request, true),
            AfterWrite::LeavePatch { .. } => Answer::WriteAndLeavePatch,
        },
    }
}

// The decision table.

/// Whether a table cell matches `word`. A dash matches anything.
fn column(cell: &str, word: &str) -> bool {
    cell == "-" || cell.split('|').any(|option| option == word)
}

/// Each line is one rule. Every combination matches exactly one line.
///
/// manager, action, cluster, spec.gitops, source -> without `--override`; with it
const TABLE: &str = "
doubt   -                     -                      -                           -                            -> refused: cannot tell               ; write, patch
nobody  reject|update|patch|machine -                -                           -                            -> direct                             ; direct
nobody  approve               relaxed|missing        -                           -                            -> direct                             ; direct
nobody  approve               doubt                  -                           -                            -> refused: cannot tell               ; write, patch
nobody  approve               strict                 nothing|empty               -                            -> refused: strict without repository ; write, patch
nobody  approve               strict                 same|other                  -                            -> request: declared folder           ; write, request: declared folder
nobody  approve               strict                 no-path                     -                            -> request: declared root             ; write, request: declared root
argo|flux -                   doubt                  -                           -                            -> refused: cannot tell               ; write, patch
argo|flux -                   relaxed|strict|missing -                           tag                          -> refused: unsuitable                ; write, patch
argo|flux -                   missing                -                           folder|unreadable            -> refused: no repository             ; write, patch
argo|flux -                   relaxed|strict         nothing|empty               folder|unreadable            -> refused: no repository             ; write, patch
argo|flux -                   relaxed|strict         other                       folder                       -> refused: other repository          ; write, patch
argo|flux -                   relaxed|strict         same|no-path                folder                       -> request: its folder                ; write, request: its folder
argo|flux -                   relaxed|strict         same|other                  unreadable                   -> request: declared folder           ; write, request: declared folder
argo|flux -                   relaxed|strict         no-path                     unreadable                   -> request: declared root             ; write, request: declared root
";

/// The pull request's edit, by action, manager, live allow-delete and allow-delete in Git.
const EDITS: &str = "
approve         nobody    -    -        -> fields or document ; fields or document
approve|reject|update argo|flux - -     -> fields             ; fields
patch           argo|flux -    -        -> removal            ; removal
machine         argo|flux no   -        -> allow-delete       ; removal
machine         argo|flux yes  no       -> allow-delete       ; removal
machine         argo|flux yes  yes|unknown -> removal         ; removal
";

fn words(row: Row) -> ([&'static str; 5], [&'static str; 4]) {
    let action = match row.action {
        Action::Approve => "approve",
        Action::Reject => "reject",
        Action::UpdatePatch
        | Action::Upgrade
        | Action::Pause
        | Action::Resume
        | Action::Extensions => "update",
        Action::DeletePatch => "patch",
        Action::DeleteMachine => "machine",
    };
    let tracked = match row.tracked {
        Tracked::Nobody => "nobody",
        Tracked::Argo => "argo",
        Tracked::Flux => "flux",
        Tracked::Doubt => "doubt",
    };
    let cluster = match row.cluster {
        Cluster::Relaxed => "relaxed",
        Cluster::Strict => "strict",
        Cluster::Missing => "missing",
        Cluster::Doubt => "doubt",
    };
    let declared = match row.declared {
        Declared::Nothing => "nothing",
        Declared::Empty => "empty",
        Declared::Same => "same",
        Declared::SameWithoutPath => "no-path",
        Declared::Other => "other",
    };
    let from = match row.from {
        From::Folder => "folder",
        From::Tag => "tag",
        From::Unreadable => "unreadable",
    };
    let live = if row.consent.live { "yes" } else { "no" };
    let in_git = match row.consent.in_git {
        None => "unknown",
        Some(true) => "yes",
        Some(false) => "no",
    };
    (
        [tracked, action, cluster, declared, from],
        [action, tracked, live, in_git],
    )
}

/// Finds the only line of `table` that matches `words` and returns its result for `flag`.
fn look_up<'t>(
    table: &'t str,
    words: &[&str],
    flag: bool,
    used: &mut BTreeSet<&'t str>,
) -> &'t str {
    let lines: Vec<&str> = table
        .lines()
        .filter(|line| !line.is_empty())
        .filter(|line| {
            let cells: Vec<&str> = line
                .split("->")
                .next()
                .unwrap()
                .split_whitespace()
                .collect();
            assert_eq!(cells.len(), words.len(), "{line}");
            cells
                .iter()
                .zip(words)
                .all(|(cell, word)| column(cell, word))
        })
        .collect();
    assert_eq!(lines.len(), 1, "{words:?} meets {lines:#?}");
    used.insert(lines[0]);
    let sides: Vec<&str> = lines[0].split("->").nth(1).unwrap().split(';').collect();
    sides[usize::from(flag)].trim()
}

#[test]
fn every_combination_matches_one_line_of_the_table() {
    let rows = every_row();
    assert_eq!(rows.len(), 9 * 4 * 4 * 5 * 3 * 6 * 2);
    let (mut lines, mut edits) = (BTreeSet::new(), BTreeSet::new());
    for row in rows {
        let (of_table, of_edits) = words(row);
        let said = look_up(TABLE, &of_table, row.flag, &mut lines);
        let mut edit = || look_up(EDITS, &of_edits, row.flag, &mut edits);
        let expected = match said {
            "direct" => Answer::Direct,
            "write, patch" => Answer::WriteAndLeavePatch,
            _ => match said.split_once(": ").unwrap() {
                ("refused", reason) => Answer::Refused(reason),
                ("request", to) => Answer::Propose {
                    edit: edit(),
                    to,
                    written: false,
                },
                ("write, request", to) => Answer::Propose {
                    edit: edit(),
                    to,
                    written: true,
                },
                other => panic!("the table says {other:?}"),
            },
        };
        assert_eq!(answer(&plan(row)), expected, "{row:?}");
    }
    for (table, used) in [(TABLE, lines), (EDITS, edits)] {
        let all: BTreeSet<&str> = table.lines().filter(|line| !line.is_empty()).collect();
        assert_eq!(used, all, "a line that nothing meets");
    }
}

// The oracle.

/// The destination of the pull request, or the reason that none can be opened.
fn connected(row: Row) -> Result<&'static str, &'static str> {
    if row.from == From::Tag {
        return Err("unsuitable");
    }
    let repository = match (row.cluster, row.declared) {
        (Cluster::Missing, _) | (_, Declared::Nothing | Declared::Empty) => None,
        (_, declared) => Some(declared),
    };
    match (repository, row.from) {
        (None, _) => Err("no repository"),
        (Some(Declared::Other), From::Folder) => Err("other repository"),
        (Some(_), From::Folder) => Ok("its folder"),
        (Some(Declared::SameWithoutPath), _) => Ok("declared root"),
        (Some(_), _) => Ok("declared folder"),
    }
}

fn oracle(row: Row) -> Answer {
    let cannot_tell = if row.flag {
        Answer::WriteAndLeavePatch
    } else {
        Answer::Refused("cannot tell")
    };
    let approval = row.action == Action::Approve;
    let guarded = row.action == Action::DeleteMachine;
    let possible = match row.tracked {
        Tracked::Doubt => return cannot_tell,
        // Untracked objects are written directly. Strict mode affects only approvals.
        Tracked::Nobody if !approval => return Answer::Direct,
        Tracked::Nobody => match row.cluster {
            Cluster::Doubt => return cannot_tell,
            Cluster::Relaxed | Cluster::Missing => return Answer::Direct,
            Cluster::Strict => match row.declared {
                Declared::Nothing | Declared::Empty => Err("strict without repository"),
                Declared::SameWithoutPath => Ok("declared root"),
                Declared::Same | Declared::Other => Ok("declared folder"),
            },
        },
        Tracked::Argo | Tracked::Flux if row.cluster == Cluster::Doubt => return cannot_tell,
        Tracked::Argo | Tracked::Flux => connected(row),
    };
    let to = match possible {
        Ok(to) => to,
        Err(_) if row.flag => return Answer::WriteAndLeavePatch,
        Err(reason) => return Answer::Refused(reason),
    };
    let edit = if row.tracked == Tracked::Nobody {
        "fields or document"
    } else if row.action == Action::DeletePatch || (guarded && row.flag) {
        "removal"
    } else if guarded {
        // The second pull request is due once the annotation from the first is live.
        let first_is_merged = row.consent.in_git != Some(false);
        if row.consent.live && first_is_merged {
            "removal"
        } else {
            "allow-delete"
        }
    } else {
        "fields"
    };
    Answer::Propose {
        edit,
        to,
        written: row.flag,
    }
}

#[test]
fn every_combination_matches_the_oracle() {
    for row in every_row() {
        assert_eq!(answer(&plan(row)), oracle(row), "{row:?}");
    }
}

// Properties that the table does not cover.

#[test]
fn gated_objects_are_never_written_without_override() {
    for row in every_row().into_iter().filter(|row| !row.flag) {
        assert!(!matches!(plan(row), WritePlan::Override { .. }), "{row:?}");
        let with = plan(Row { flag: true, ..row });
        if plan(row) == WritePlan::Direct {
            assert_eq!(with, WritePlan::Direct, "the flag is ignored: {row:?}");
        }
    }
}

fn says(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "{word:?} is not in: {text}");
    }
    assert!(!text.contains("  "), "clumsy: {text}");
}

#[test]
fn every_refusal_names_the_object_the_cause_and_the_fix() {
    let mut seen = BTreeSet::new();
    for row in every_row() {
        let WritePlan::Refused { reason, message } = plan(row) else {
            continue;
        };
        seen.insert(reason_word(&reason));
        says(&message, &[row.action.kind(), "default/m1"]);
        if reason != Reason::CannotTell {
            match row.tracked {
                Tracked::Argo => says(&message, &["Argo CD (Application argocd/infra)"]),
                Tracked::Flux => says(&message, &["Flux (Kustomization flux-system/infra)"]),
                Tracked::Nobody | Tracked::Doubt => {}
            }
        }
        match reason {
            Reason::NoRepository => says(&message, &["spec.gitops.repository", "--override"]),
            Reason::Unsuitable => says(&message, &["tag v1.2", "--override"]),
            Reason::OtherRepository => says(
                &message,
                &[
                    "ops/fleet",
                    "ops/other",
                    "spec.gitops.repository",
                    "--override",
                ],
            ),
            Reason::StrictWithoutRepository => {
                says(
                    &message,
                    &["strict", "spec.gitops.repository", "--override"],
                );
            }
            Reason::CannotTell => says(&message, &["403 Forbidden", "--override"]),
        }
    }
    assert_eq!(seen.len(), 5);
}

#[test]
fn pull_request_gives_its_reason_and_the_deletion_step() {
    for row in every_row().into_iter().filter(|row| !row.flag) {
        let WritePlan::PullRequest(pull_request) = plan(row) else {
            continue;
        };
        match (row.tracked, row.action, pull_request.edit) {
            (Tracked::Nobody, ..) => says(&pull_request.why, &["spec.approval: strict"]),
            (_, Action::DeleteMachine, Edit::AddAllowDelete) => {
                says(
                    &pull_request.why,
                    &["1 of 2", "ichor.maesh.dev/allow-delete"],
                );
            }
            (_, Action::DeleteMachine, _) => {
                says(&pull_request.why, &["2 of 2", "WIPED"]);
            }
            _ => says(&pull_request.why, &["default/m1", "/infra)"]),
        }
    }
}

#[test]
fn plans_omit_credentials_from_repository_urls() {
    let spec = GitOpsSpec {
        repository: "https://otto:s3cret@git.example.com/ops/other".into(),
        branch: None,
        path: None,
        provider: None,
        credentials_secret_ref: None,
    };
    let documents: Origin = Ok(vec![Source {
        repository: "https://token-s3cret@git.example.com/ops/fleet".into(),
        ..Source::default()
    }]);
    let tracking = decision(Tracked::Argo);
    for origin in [None, Some(&documents)] {
        for flag in [false, true] {
            let plan = plan_write(&Snapshot {
                action: Action::Approve,
                namespace: "default",
                name: "m1",
                tracking: &tracking,
                origin,
                policy: Policy::Known {
                    approval: Approval::Relaxed,
                    gitops: Some(&spec),
                },
                allow_delete: AllowDelete {
                    live: false,
                    in_git: None,
                },
                override_asked: flag,
            });
            let text = format!("{plan:?}");
            assert!(text.contains("git.example.com"), "{text}");
            assert!(!text.contains("s3cret"), "{text}");
        }
    }
}

#[test]
fn audit_action_names_match_the_specification() {
    let names: Vec<(String, String)> = ACTIONS
        .iter()
        .map(|action| (action.audit(false), action.audit(true)))
        .collect();
    let expected = [
        "approve", "reject", "update", "delete", "delete", "update", "pause", "resume", "update",
    ]
    .map(|verb| (verb.to_owned(), format!("{verb}-override")));
    assert_eq!(names, expected);
}
