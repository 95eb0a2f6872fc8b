//! Tests of command-line parsing.

use std::path::Path;
use std::time::Duration;

use clap::CommandFactory as _;

use super::*;
use crate::args::machines::MachineArg;
use crate::args::parse::parse_named;
use crate::client::flags::parse_timeout;
use crate::client::kinds;
use crate::commands::drain::DrainArgs;
use crate::commands::plan::{PlanAction, PlanArgs};

#[test]
fn the_command_line_is_well_formed() {
    Cli::command().debug_assert();
}

#[test]
fn no_command_shadows_a_global_flag() {
    let cli = Cli::command();
    let globals: Vec<_> = cli.get_arguments().map(|a| a.get_id().clone()).collect();
    let mut commands: Vec<&clap::Command> = cli.get_subcommands().collect();
    while let Some(command) = commands.pop() {
        for argument in command.get_arguments() {
            assert!(!globals.contains(argument.get_id()), "{argument:?}");
        }
        commands.extend(command.get_subcommands());
    }
}

#[test]
fn kubectl_flags_are_accepted_before_and_after_the_command() {
    for words in [
        "x --context a -n b status demo -o json",
        "x status demo --context a -n b -o json",
        "x status --context=a --namespace=b tcl/demo -ojson",
    ] {
        let cli = Cli::try_parse_from(words.split(' ')).unwrap();
        assert_eq!(cli.connection.context.as_deref(), Some("a"), "{words}");
        assert_eq!(cli.connection.namespace.as_deref(), Some("b"));
        assert_eq!(cli.output.output, Some(Output::Json));
        let Command::Status(status) = cli.command else {
            panic!("{words}")
        };
        assert_eq!(status.name.unwrap().name, "demo");
    }
}

#[test]
fn commands_in_alerts_and_the_dashboard_parse() {
    for text in [
        include_str!("../../../deploy/monitoring/rules.yaml"),
        include_str!("../../../deploy/monitoring/ichor.json"),
    ] {
        // Any name can replace a label value or a placeholder.
        let text = text.replace("{{ $labels.", "").replace(" }}", "");
        let mut commands = text.split("kubectl ichor ").skip(1).peekable();
        assert!(commands.peek().is_some());
        for command in commands {
            let command = command
                .split(['\n', ';', '"', '.'])
                .next()
                .unwrap()
                .to_lowercase();
            let words = ["x"].into_iter().chain(command.split(' '));
            assert!(Cli::try_parse_from(words).is_ok(), "{command}");
        }
    }
}

#[test]
fn invalid_names_are_rejected() {
    for name in [
        "../x",
        "a/b/c",
        "A",
        "",
        "-a",
        "a?b",
        "a%2f",
        &"x".repeat(300),
        "pod/x",
    ] {
        assert!(
            Cli::try_parse_from(["x", "plan", "remove", "--", name]).is_err(),
            "{name}"
        );
    }
    for name in ["cp-1", "tm/cp-1", "talosmachine.ichor.maesh.dev/cp-1"] {
        assert_eq!(parse_named(name, kinds::MACHINE).unwrap().name, "cp-1");
    }
    assert_eq!(
        parse_named("node/cp-1", kinds::MACHINE_OR_NODE)
            .unwrap()
            .name,
        "cp-1"
    );
    assert!(parse_named("node/cp-1", kinds::MACHINE).is_err());
}

#[test]
fn request_timeouts_parse_like_kubectl() {
    let limit = |text| parse_timeout(text).map(|t| t.0);
    assert_eq!(limit("0"), Ok(None));
    assert_eq!(limit("0s"), Ok(None));
    assert_eq!(limit("5"), Ok(Some(Duration::from_secs(5))));
    assert_eq!(limit("1m30s"), Ok(Some(Duration::from_secs(90))));
    assert_eq!(limit("500ms"), Ok(Some(Duration::from_millis(500))));
    assert_eq!(limit("1.5h"), Ok(Some(Duration::from_mins(90))));
    for wrong in ["", "x", "5d", "s", "5s5", "-1"] {
        assert!(limit(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn empty_connection_flags_are_treated_as_unset() {
    let words = [
        "--kubeconfig",
        "--context",
        "--cluster",
        "--user",
        "--namespace",
        "--as",
        "--as-uid",
        "--server",
        "--token",
        "--tls-server-name",
        "--certificate-authority",
        "--client-certificate",
        "--client-key",
    ];
    let mut args = vec!["x", "status"];
    args.extend(words.iter().flat_map(|word| [*word, ""]));
    let mut cli = Cli::try_parse_from(args).unwrap();
    cli.connection.drop_empty();
    let (left, none) = (cli.connection, ConnectionFlags::default());
    assert_eq!(format!("{left:?}"), format!("{none:?}"));
    let mut cli = Cli::try_parse_from(["x", "status", "--context", "prod"]).unwrap();
    cli.connection.drop_empty();
    assert_eq!(cli.connection.context.as_deref(), Some("prod"));
}

#[test]
fn boolean_flags_accept_true_and_false() {
    let parse = |line: &str| {
        let args = line.split(' ').map(Into::into).collect();
        parsed(Cli::command(), args)
    };
    let remove = |line: &str| match parse(line).unwrap().command {
        Command::Remove(args) => (args.wipe.write.yes, args.wipe.queue),
        other => panic!("{other:?}"),
    };
    assert_eq!(remove("x remove cp-1 --yes --queue"), (true, true));
    assert_eq!(
        remove("x remove --yes=true --queue=false cp-1"),
        (true, false)
    );
    let insecure = |line| parse(line).unwrap().connection.insecure_skip_tls_verify;
    assert!(insecure("x --insecure-skip-tls-verify=true status"));
    assert!(insecure("x status -A --insecure-skip-tls-verify=true"));
    assert!(!insecure("x status --insecure-skip-tls-verify=false"));
    // A separate argument is not the flag's value, and only `true` and `false` are valid.
    assert!(parse("x status demo --watch true").is_err());
    let error = parse("x remove cp-1 --yes=maybe").unwrap_err().to_string();
    assert!(error.contains("true, false"), "{error}");
}

#[test]
fn usage_follows_how_the_program_was_called() {
    let env = |underscore: &str| crate::ui::io::Env {
        vars: [("_".to_owned(), underscore.to_owned())].into(),
    };
    let full = Path::new("/usr/local/bin/kubectl-ichor");
    assert_eq!(
        called_as(Path::new("kubectl-ichor"), &env("")),
        "kubectl-ichor"
    );
    assert_eq!(called_as(full, &env("/usr/bin/kubectl")), "kubectl ichor");
    assert_eq!(
        called_as(full, &env("/usr/local/bin/kubectl-ichor")),
        "kubectl-ichor"
    );
    assert_eq!(called_as(full, &env("")), "kubectl ichor");
}

#[test]
fn shorthands_are_accepted() {
    let parse = |line: &str| Cli::try_parse_from(line.split(' ')).map(|cli| cli.command);
    for line in ["x plan remove tm/cp-2", "x plan -n a remove node/cp-2"] {
        let Ok(Command::Plan(PlanArgs {
            action: PlanAction::Remove(MachineArg { machine }),
        })) = parse(line)
        else {
            panic!("{line}")
        };
        assert_eq!(machine, "cp-2", "{line}");
    }
    assert!(parse("x plan").is_err());
    assert!(matches!(
        parse("x drain cp-2"),
        Ok(Command::Drain(DrainArgs { name: Some(_), .. }))
    ));
    for help in ["x help", "x help remove", "x --version"] {
        assert_eq!(parse(help).unwrap_err().exit_code(), 0, "{help}");
    }
}
