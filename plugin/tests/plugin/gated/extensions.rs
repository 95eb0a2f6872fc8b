//! Tests `extensions` and the check of extensions in `plan upgrade`, against a mock Image Factory.

use ichor_api::TalosCluster;
use ichor_api::upgrade::Component;
use ichor_image_factory::{Factory, Server};
use serde_json::{Value, json};

use super::setup::{Setup, json_of};
use super::upgrading::{FILE, managed};
use crate::support::{Ran, response};

/// The schematic of m1. m2 has none.
const BOARD: &str = "\
overlay: {image: siderolabs/sbc-raspberrypi, name: rpi_generic, options: {flag: \"on\", size: 2}}
customization:
  extraKernelArgs: [password=hunter2]
  meta: [{key: 10, value: '{}'}]
  systemExtensions: {officialExtensions: [siderolabs/zfs]}
";

struct Fixture {
    setup: Setup,
    factory: Factory,
    server: Server,
    runtime: tokio::runtime::Runtime,
}

impl Fixture {
    /// A cluster that Argo CD manages.
    fn managed() -> Self {
        let (setup, factory) = (managed(), Factory::default());
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let server = runtime.block_on(factory.serve()).unwrap();
        let id = factory.register(BOARD).unwrap();
        let m1 =
            json!({"schematic": id, "extensions": ["zfs", "modules.dep"], "signedImage": false});
        for (key, facts) in [("tm/m1", m1), ("tm/m2", json!({"signedImage": false}))] {
            setup.edit(key, |machine| machine["status"]["installer"] = facts);
        }
        Self {
            setup,
            factory,
            server,
            runtime,
        }
    }

    /// A cluster that is written directly.
    fn unmanaged() -> Self {
        let fixture = Self::managed();
        fixture
            .setup
            .cluster(|cluster| cluster["metadata"]["annotations"] = json!({}));
        fixture
    }

    fn run(&self, code: u8, words: &str) -> Ran {
        let ran = self
            .setup
            .with_variable("ICHOR_FACTORY", &self.server.url, words);
        assert_eq!(ran.code, code, "{words}: {ran:?}");
        assert!(!format!("{ran:?}").contains("hunter2"));
        ran
    }

    /// Runs `extensions` for the cluster, and confirms a change.
    fn extensions(&self, code: u8, words: &str) -> Ran {
        let yes = if words.starts_with("list") {
            ""
        } else {
            " --yes"
        };
        self.run(code, &format!("extensions {words} --of demo{yes}"))
    }

    /// Runs the plugin command at the end of the line that has `reason`.
    fn follow(&self, ran: &Ran, reason: &str) {
        let line = ran.out.lines().find(|line| line.contains(reason)).unwrap();
        let command = line.rsplit_once("kubectl ichor ").unwrap().1;
        self.run(0, &format!("{command} --yes"));
    }

    /// The installers of the cluster.
    fn written(&self) -> Value {
        self.setup.get("tcl/demo")["spec"]["upgrades"]["installers"].take()
    }

    fn set(&self, installers: &Value) {
        let spec = json!({"upgrades": {"installers": installers}});
        self.setup.patch_spec("tcl/demo", spec);
    }

    fn assert_nothing_written(&self) {
        let mut steps = self.setup.steps();
        steps.retain(|step| !step.ends_with("/selfsubjectaccessreviews"));
        assert_eq!(steps, [""; 0]);
    }

    fn has_uploaded(&self) -> bool {
        self.factory
            .contents()
            .requests
            .iter()
            .any(|request| request.starts_with("POST"))
    }
}

/// The installer with the schematic `text`, which has only been computed.
fn installer(text: &str) -> String {
    let id = Factory::default().register(text).unwrap();
    format!("factory.talos.dev/metal-installer/{id}")
}

#[test]
fn each_machine_keeps_the_rest_of_its_own_schematic() {
    let fixture = Fixture::unmanaged();
    let ran = fixture.extensions(0, "add iscsi-tools");
    assert!(
        ran.err
            .contains(&format!("Uploading a schematic to {}", fixture.server.url))
    );
    assert!(
        ran.err.contains("overlay, extraKernelArgs, meta"),
        "{ran:?}"
    );
    let iscsi = "siderolabs/iscsi-tools";
    let board = BOARD.replace("[siderolabs/zfs]", &format!("[{iscsi}, siderolabs/zfs]"));
    let plain = format!("customization: {{systemExtensions: {{officialExtensions: [{iscsi}]}}}}");
    let entries = json!([
        {"target": {"machines": ["m1"]}, "repository": installer(&board), "extensions": [iscsi, "siderolabs/zfs"], "overlay": "rpi_generic"},
        {"target": {"machines": ["m2"]}, "repository": installer(&plain), "extensions": [iscsi]},
    ]);
    assert_eq!(fixture.written(), entries);
    assert!(
        fixture
            .extensions(0, "add siderolabs/iscsi-tools")
            .out
            .contains("unchanged")
    );

    // The machines have not booted these installers yet, and the next change builds on them.
    fixture.extensions(0, "remove zfs --machine m1");
    let entries = fixture.written();
    assert_eq!(
        entries[0]["repository"],
        installer(&BOARD.replace("siderolabs/zfs", iscsi))
    );
    assert_eq!(entries[1]["repository"], installer(&plain));
    assert_eq!(
        fixture.extensions(0, "list").out,
        "EXTENSION     STATE      MACHINES\niscsi-tools   Pending    m1, m2\nzfs           Removing   m1\n"
    );
    fixture.extensions(0, "remove iscsi-tools");
    let empty = json!({"target": {"machines": ["m2"]}, "repository": installer("{}")});
    assert_eq!(fixture.written()[1], empty);
}

#[test]
fn a_misspelled_name_and_a_dry_run_upload_nothing() {
    let fixture = Fixture::unmanaged();
    for verb in ["add", "remove"] {
        let ran = fixture.extensions(1, &format!("{verb} gvisor iscis-tools"));
        assert!(ran.err.contains("Did you mean siderolabs/iscsi-tools?"));
        let advice = ran.err.rsplit_once("kubectl ichor ").unwrap().1;
        assert!(
            fixture
                .run(0, advice)
                .out
                .contains("siderolabs/iscsi-tools")
        );
    }
    let ran = fixture.extensions(0, "add gvisor --dry-run");
    assert!(ran.out.contains("siderolabs/gvisor, siderolabs/zfs"));
    assert!(!fixture.has_uploaded());
    fixture.assert_nothing_written();
}

#[test]
fn a_change_without_a_terminal_requires_yes() {
    for fixture in [Fixture::unmanaged(), Fixture::managed()] {
        for words in ["add gvisor", "remove zfs"] {
            let ran = fixture.run(2, &format!("extensions {words} --of demo"));
            assert!(ran.err.contains("add --yes"), "{ran:?}");
            let ran = fixture.run(0, &format!("extensions {words} --of demo --dry-run"));
            assert!(ran.out.contains("rebooted"), "{ran:?}");
        }
        assert!(!fixture.has_uploaded());
        fixture.assert_nothing_written();
    }
    Fixture::unmanaged().run(0, "extensions add zfs --machine m1 --of demo");
}

#[test]
fn a_failing_factory_changes_nothing() {
    let fixture = Fixture::managed();
    for (fault, cause) in [
        (("GET", 401), "requires credentials"),
        (("POST", 403), "requires credentials"),
        (("GET", 404), "does not have the schematic"),
        (("POST", 500), "HTTP 500"),
    ] {
        fixture.factory.contents().fault = Some(fault);
        let ran = fixture.extensions(1, "add gvisor --override");
        assert!(ran.err.contains(cause), "{ran:?}");
    }
    let listener = fixture
        .runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let flag = format!("--factory http://{}", listener.local_addr().unwrap());
    fixture
        .runtime
        .spawn(async move { while listener.accept().await.is_ok() {} });
    let ran = fixture.extensions(1, &format!("add gvisor {flag}"));
    assert!(ran.err.contains("cannot reach the Image Factory"));
    let ran = fixture.run(0, &format!("plan upgrade demo --talos v1.13.10 {flag}"));
    assert!(ran.out.contains("The extensions were not checked"));
    fixture.assert_nothing_written();
}

#[test]
fn a_machine_without_a_schematic_to_edit_is_refused() {
    let fixture = Fixture::unmanaged();
    let status = json!({"installer": {"extensions": ["own"]}});
    fixture.setup.patch_status("tm/m2", status);
    assert!(
        fixture
            .extensions(4, "add gvisor")
            .err
            .contains("but no schematic")
    );
    fixture.set(&json!([{"target": {"machines": ["m2"]}, "repository": "registry.test/own"}]));
    assert!(
        fixture
            .extensions(1, "add gvisor")
            .err
            .contains("custom installer")
    );
    assert!(!fixture.has_uploaded());
    fixture.assert_nothing_written();
}

#[test]
fn the_plan_reports_an_extension_that_a_step_lacks() {
    let fixture = Fixture::unmanaged();
    let plan = "plan upgrade demo --talos v1.14.1";
    fixture.run(0, plan);
    fixture
        .setup
        .cluster(|cluster| cluster["spec"]["upgrades"]["via"] = json!({"talos": ["v1.13.10"]}));
    fixture
        .factory
        .contents()
        .withdrawn
        .push(("siderolabs/zfs", "v1.13.10"));
    let ran = fixture.run(4, plan);
    assert!(
        ran.out
            .contains("Talos v1.13.10 does not have siderolabs/zfs")
    );
    fixture.follow(&ran, "ExtensionMissing");
    fixture.run(0, plan);
}

#[test]
fn the_advice_for_a_retired_driver_swaps_it_for_its_successor() {
    let fixture = Fixture::unmanaged();
    fixture.extensions(0, "add nonfree-kmod-nvidia-lts --machine m1");
    let via = json!({"upgrades": {"via": {"talos": ["v1.14.1"]}}});
    fixture.setup.patch_spec("tcl/demo", via);
    let plan = "plan upgrade demo --talos v1.15.0";
    fixture.follow(&fixture.run(4, plan), "ExtensionMissing");
    assert_eq!(
        fixture.written()[0]["extensions"],
        json!([
            "siderolabs/nvidia-open-gpu-kernel-modules-lts",
            "siderolabs/zfs"
        ])
    );
    fixture.run(0, plan);
}

#[test]
fn a_skipped_machine_blocks_only_its_extensions() {
    let fixture = Fixture::unmanaged();
    fixture.setup.cluster(|cluster| {
        cluster["spec"]["talos"]["version"] = json!("v1.13.10");
        let typed: TalosCluster = serde_json::from_value(cluster.clone()).unwrap();
        let hold = json!({"reason": "MachineSkipped", "message": "m2 was skipped", "targets": [typed.target_id(Component::Talos)], "token": "t", "machines": ["m2"], "continues": true});
        cluster["status"] = json!({"upgrade": {"hold": hold}});
    });
    fixture.extensions(4, "add gvisor --machine m2 --queue");
    fixture.extensions(0, "add gvisor --machine m1 --queue");
    assert_eq!(fixture.written()[0]["target"]["machines"], json!(["m1"]));
}

#[test]
fn the_plan_asks_no_factory_about_machines_without_extensions() {
    let fixture = Fixture::unmanaged();
    let status = json!({"installer": {"extensions": []}});
    fixture.setup.patch_status("tm/m1", status);
    fixture.run(0, "plan upgrade demo --talos v1.14.1");
    assert_eq!(fixture.factory.contents().requests, [""; 0]);
}

#[test]
fn the_advice_for_a_missing_extension_adds_it() {
    let fixture = Fixture::unmanaged();
    let listed = ["siderolabs/gvisor", "siderolabs/zfs"];
    fixture.set(&json!([{"target": {"machines": ["m1"]}, "repository": installer(BOARD), "extensions": listed}]));
    let states = &json_of(&fixture.extensions(0, "list -o json"))[0]["extensions"];
    assert_eq!(*states, json!({"gvisor": "Missing", "zfs": "Running"}));
    fixture.follow(&fixture.run(4, "plan upgrade demo"), "ExtensionMissing");
    let both = BOARD.replace("siderolabs/zfs", &listed.join(", "));
    assert_eq!(fixture.written()[0]["repository"], installer(&both));
    fixture.run(0, "plan upgrade demo");
}

#[test]
fn a_change_that_git_has_pending_is_never_undone() {
    let fixture = Fixture::managed();
    fixture.extensions(0, "add gvisor --machine m2");
    let proposed = fixture.setup.request();
    assert_eq!(
        proposed.1,
        "update TalosCluster default/demo (system extensions)"
    );
    assert!(proposed.0.iter().all(|line| line.starts_with('+')));
    assert!(
        fixture
            .extensions(0, "add gvisor --machine m2")
            .out
            .contains("already open")
    );
    let ran = fixture.extensions(1, "add i915 --machine m2");
    assert!(
        ran.err.contains("already changes spec.upgrades.installers"),
        "{ran:?}"
    );
    assert_eq!(fixture.setup.request(), proposed);

    fixture
        .setup
        .git
        .repository(|r| r.merge(r.pulls[0].number))
        .unwrap();
    let ran = fixture.extensions(1, "add i915 --machine m2");
    assert!(ran.err.contains("Wait for the sync"), "{ran:?}");
    assert!(
        fixture
            .extensions(0, "add gvisor --machine m2")
            .out
            .contains("next sync")
    );

    let text = fixture.setup.git.repository(|r| r.text("main", FILE));
    let merged: Value = serde_saphyr::from_str(&text).unwrap();
    fixture.set(&merged["spec"]["upgrades"]["installers"]);
    fixture.extensions(0, "add i915 --machine m2");
    let diff = fixture.setup.request().0;
    assert!(
        diff.len() == 3 && diff.iter().any(|line| line.ends_with("- siderolabs/i915")),
        "{diff:?}"
    );
    assert!(
        fixture
            .setup
            .steps()
            .iter()
            .all(|step| !step.starts_with("api"))
    );
}

#[test]
fn overrides_accumulate_in_one_pull_request() {
    let fixture = Fixture::managed();
    for name in ["gvisor", "i915"] {
        fixture.extensions(0, &format!("add {name} --machine m2 --override"));
    }
    let diff = fixture.setup.request().0.concat();
    assert!(diff.contains("gvisor") && diff.contains("i915"), "{diff}");
}

#[test]
fn installers_that_change_while_the_command_runs_are_not_overwritten() {
    let fixture = Fixture::unmanaged();
    let mut changed = fixture.setup.get("tcl/demo");
    changed["spec"]["upgrades"]["installers"] =
        json!([{"target": {"role": "worker"}, "repository": "registry.test/own"}]);
    let factory = fixture.factory.clone();
    fixture.setup.on("/talosclusters/demo", move |_| {
        let is_later = !factory.contents().requests.is_empty();
        is_later.then(|| response(changed.clone()))
    });
    assert!(
        fixture
            .extensions(1, "add gvisor")
            .err
            .contains("changed while the command ran")
    );
    fixture.assert_nothing_written();
}

#[test]
fn a_held_upgrade_is_not_restarted() {
    let fixture = Fixture::unmanaged();
    let hold = |version: &str| {
        fixture.setup.cluster(|cluster| {
            cluster["spec"]["talos"]["version"] = json!(version);
            let typed: TalosCluster = serde_json::from_value(cluster.clone()).unwrap();
            let hold = json!({"reason": "RolledBack", "message": "m1 was rolled back", "targets": [typed.target_id(Component::Talos)], "token": "t"});
            cluster["status"] = json!({"upgrade": {"hold": hold}});
        });
    };
    hold("v1.13.10");
    let ran = fixture.extensions(4, "add gvisor --machine m2 --queue");
    assert!(ran.err.contains("m1 was rolled back"), "{ran:?}");
    assert!(!fixture.has_uploaded());
    hold("v1.13.9");
    fixture.extensions(0, "add gvisor --machine m2");

    // Both machines were rolled back from a schematic with gvisor.
    let rejected = "customization: {systemExtensions: {officialExtensions: [siderolabs/gvisor]}}";
    fixture.factory.register(rejected).unwrap();
    fixture
        .set(&json!([{"target": {"machines": ["m1", "m2"]}, "repository": installer(rejected)}]));
    hold("v1.13.9");
    fixture.extensions(4, "add iscsi-tools --queue");
    fixture.extensions(0, "remove gvisor");
}

#[test]
fn a_user_who_may_not_write_installers_uploads_nothing() {
    let fixture = Fixture::unmanaged();
    fixture
        .setup
        .cluster(|cluster| cluster["spec"]["gitops"] = Value::Null);
    fixture.setup.deny("override");
    fixture.extensions(3, "add gvisor");
    assert!(!fixture.has_uploaded());
}

#[test]
fn an_empty_list_in_an_entry_is_the_same_as_none() {
    let fixture = Fixture::unmanaged();
    fixture.set(&json!([{"target": {"machines": ["m1"]}, "repository": installer(BOARD), "extensions": []}]));
    fixture.extensions(0, "add gvisor --machine m2");
    assert_eq!(fixture.written()[1]["target"]["machines"], json!(["m2"]));
}

#[test]
fn the_pull_request_of_an_override_never_deletes_an_entry_that_only_git_has() {
    let fixture = Fixture::managed();
    fixture.extensions(0, "add gvisor --machine m1");
    fixture
        .setup
        .git
        .repository(|r| r.merge(r.pulls[0].number))
        .unwrap();
    let ran = fixture.extensions(0, "add i915 --machine m2 --override");
    assert!(ran.err.contains("entries that only Git has"), "{ran:?}");
    assert_eq!(fixture.written()[0]["target"]["machines"], json!(["m2"]));
    assert_eq!(fixture.setup.requests(), 1);
}

#[test]
fn an_installer_entry_with_an_unknown_field_is_not_rewritten() {
    let fixture = Fixture::unmanaged();
    fixture.extensions(0, "add iscsi-tools --machine m1");
    let entry =
        |cluster: &mut Value| cluster["spec"]["upgrades"]["installers"][0]["futureKey"] = json!([]);
    fixture.setup.cluster(entry);
    let ran = fixture.extensions(3, "add iscsi-tools --machine m2");
    assert!(
        ran.err.contains("spec.upgrades.installers.0.futureKey"),
        "{ran:?}"
    );
}
