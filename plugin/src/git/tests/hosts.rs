//! Tests of Git hosts that redirect, fail or are installed under a path. All hosts are mocks.

use ichor_git_hosts::{Asked, Reply};

use super::*;

type When = fn(&Asked) -> bool;

const TOKEN: &str = "s3cret";

async fn host(kind: Kind) -> (Setup, Access) {
    let setup = Setup::new(kind).await;
    setup.server.with(|state| {
        state.token = Some(TOKEN.to_owned());
        state
            .repository
            .write("main", "apps/m.yaml", Some(machine("m1").as_bytes()));
    });
    let provider = match kind {
        Kind::GitHub => GitProvider::Github,
        Kind::GitLab => GitProvider::Gitlab,
        Kind::Gitea => GitProvider::Gitea,
    };
    let secret = Ok(Secret {
        host: setup.server.url(),
        token: TOKEN.to_owned(),
    });
    let access = Access {
        provider: Some(provider),
        secret,
        ..setup.access()
    };
    (setup, access)
}

async fn propose(access: &Access, url: &str, work: Work) -> Result<Outcome, Error> {
    let (sources, object) = ([source("apps", Files::default())], object("m1"));
    let checkout = Checkout::open(access.clone(), url, None).await?;
    let prepared = checkout.prepare(&sources, &object, &work).await?;
    let description = Description {
        is_undo: false,
        verb: "approve",
        title: "m1".to_owned(),
        body: String::new(),
        overridden: false,
    };
    Ok(checkout.propose(&prepared, &description).await?.outcome)
}

async fn opens_once(access: &Access, url: &str, work: Work) {
    let first = propose(access, url, work.clone()).await;
    assert!(
        matches!(&first, Ok(Outcome::Opened(r)) if r.branch == "ichor/approve-m1"),
        "{first:?}"
    );
    let second = propose(access, url, work).await;
    assert!(
        matches!(&second, Ok(Outcome::AlreadyOpen(r)) if r.number == 1),
        "{second:?}"
    );
}

fn is_api(asked: &Asked) -> bool {
    asked.path.starts_with("/api/")
}

fn redirect(asked: &Asked, to: &str) -> Reply {
    let query = asked
        .query
        .get("service")
        .map(|service| format!("?service={service}"));
    Reply::message(301, "Moved").header("location", &format!("{to}{}", query.unwrap_or_default()))
}

#[tokio::test]
async fn a_renamed_repository_gets_its_pull_request() {
    for kind in [Kind::GitHub, Kind::GitLab, Kind::Gitea] {
        let (setup, access) = host(kind).await;
        let moved = |asked: &Asked| {
            let to = asked.path.replace("former", "acme");
            (to != asked.path && asked.headers.contains_key("authorization"))
                .then(|| redirect(asked, &to))
        };
        setup
            .server
            .with(|state| state.faults.push(Box::new(moved)));
        let old = setup.url().replace("acme", "former");
        opens_once(&access, &old, approved()).await;
        // Without a clone, as over SSH, only the API reveals the new name.
        let api = requests(access, &old).await.unwrap().unwrap();
        assert!(
            request_of(&api, &object("m1"), &serde_json::from_value(serde_json::json!({"verb": "approve", "kind": "TalosMachine", "name": "m1", "user": "alice", "time": "2020-01-01T00:00:00Z"})).unwrap())
                .await
                .unwrap()
                .is_some()
        );
    }
}

#[tokio::test]
async fn a_host_under_a_path_gets_its_pull_request() {
    for kind in [Kind::GitLab, Kind::Gitea] {
        let (setup, access) = host(kind).await;
        setup.server.with(|state| state.prefix = "/tools/git");
        opens_once(
            &access,
            &setup.url().replace("/acme", "/tools/git/acme"),
            approved(),
        )
        .await;
    }
}

#[tokio::test]
async fn no_redirect_takes_a_token_to_another_host() {
    let (setup, mut access) = host(Kind::GitHub).await;
    let other = Server::start(Kind::GitHub, &[("README.md", "x")])
        .await
        .unwrap();
    // The user trusts both certificates, and their own settings would forward the token.
    let authorities = [&setup.server, &other].map(|server| {
        std::fs::read_to_string(server.git_config().with_file_name("git-authority.pem")).unwrap()
    });
    let bundle = setup.home.path().join("ca.pem");
    std::fs::write(&bundle, authorities.concat()).unwrap();
    access
        .env
        .vars
        .insert("GIT_SSL_CAINFO".to_owned(), bundle.display().to_string());
    let settings = format!(
        "[http \"{}\"]\nfollowRedirects = true\nextraHeader = Private-Token: {TOKEN}\n",
        setup.url()
    );
    std::fs::write(setup.home.path().join(".gitconfig"), settings).unwrap();
    let steps: [(When, _); 5] = [
        (|_| true, other.url()),
        (
            |asked| asked.headers.contains_key("authorization"),
            other.url(),
        ),
        (
            |asked| {
                asked
                    .query
                    .values()
                    .any(|service| service == "git-receive-pack")
            },
            "HTTP 301".to_owned(),
        ),
        (is_api, other.url()),
        (|asked| is_api(asked) && asked.is_write(), other.url()),
    ];
    for (when, cause) in steps {
        let to = other.url();
        let moved = move |asked: &Asked| {
            when(asked).then(|| redirect(asked, &format!("{to}{}", asked.path)))
        };
        setup
            .server
            .with(|state| state.faults = vec![Box::new(moved)]);
        let error = propose(&access, &setup.url(), approved())
            .await
            .unwrap_err();
        assert!(
            matches!(&error, Error::Failed { what, .. } if what.contains(&cause)),
            "{error:?}"
        );
        assert_eq!(other.asked().len(), 0);
    }
}

#[tokio::test]
async fn a_failing_host_reports_its_cause_and_a_retry_reuses_the_branch() {
    let (setup, access) = host(Kind::GitHub).await;
    let exhausted = Reply::message(403, "Forbidden").header("x-ratelimit-remaining", "0");
    let mut messages = Vec::new();
    for (reply, is_transient) in [
        (exhausted.header("x-ratelimit-reset", "1800000000"), true),
        (
            Reply::message(429, "Retry later").header("retry-after", "60"),
            true,
        ),
        (Reply::message(503, "Maintenance"), true),
        (
            Reply::message(401, &format!("Bad token {TOKEN}\u{1b}")),
            false,
        ),
        (Reply::message(403, "Forbidden"), false),
        (Reply::message(404, "Not Found"), false),
        (
            Reply::message(302, "Found").header("location", "/api/again"),
            false,
        ),
    ] {
        setup.server.fault(is_api, reply);
        let error = propose(&access, &setup.url(), approved())
            .await
            .unwrap_err();
        assert_eq!(
            matches!(error, Error::Unavailable { .. }),
            is_transient,
            "{error:?}"
        );
        assert!(!error.is_permanent() && !error.to_string().contains(TOKEN));
        assert_eq!(
            setup.server.repository(|r| r.branches()),
            ["ichor/approve-m1"]
        );
        messages.push(
            format!("{error}\n{}", error.next()).replace(&setup.server.url(), "https://HOST"),
        );
        setup.server.with(|state| state.faults.clear());
    }
    for status in [429, 502] {
        setup.server.fault(|_| true, Reply::message(status, "no"));
        let error = propose(&access, &setup.url(), approved())
            .await
            .unwrap_err();
        assert!(
            matches!(&error, Error::Unavailable { what, .. } if what.contains(&format!(" {status}"))),
            "{error:?}"
        );
        setup.server.with(|state| state.faults.clear());
    }
    opens_once(&access, &setup.url(), approved()).await;
    insta::assert_snapshot!(messages.join("\n\n"));
}

#[tokio::test]
async fn a_pull_request_is_found_after_a_lost_response() {
    let (setup, access) = host(Kind::GitLab).await;
    setup.server.with(|state| state.loses_responses = true);
    opens_once(&access, &setup.url(), approved()).await;
}

#[tokio::test]
async fn a_deletion_beside_a_chart_finds_its_open_pull_request() {
    let (setup, access) = host(Kind::Gitea).await;
    let root = b"resources: [m.yaml]\nhelmCharts: [{name: x}]\n";
    setup
        .server
        .repository(|r| r.write("main", "apps/kustomization.yaml", Some(root)));
    opens_once(&access, &setup.url(), Work::Remove).await;
}

#[tokio::test]
async fn an_open_pull_request_for_a_list_does_not_hold_an_undo_back() {
    let (setup, access) = host(Kind::GitHub).await;
    let (sources, object) = ([source("apps", Files::default())], object("m1"));
    let propose = async |item: &str, is_undo| {
        let change = Change {
            path: &["metadata", "finalizers"],
            value: serde_json::json!([item]),
        };
        let description = Description {
            verb: "update",
            title: "m1".to_owned(),
            body: format!("- `{change}`"),
            overridden: false,
            is_undo,
        };
        let work = Work::Set(vec![change], None);
        let checkout = Checkout::open(access.clone(), &setup.url(), None).await?;
        let prepared = checkout.prepare(&sources, &object, &work).await?;
        checkout.propose(&prepared, &description).await
    };
    propose("a", false).await.unwrap();
    let refused = propose("b", false).await.unwrap_err().to_string();
    assert!(refused.contains("already changes"), "{refused}");
    let undo = propose("b", true).await.unwrap();
    assert!(matches!(undo.outcome, Outcome::Opened(r) if r.number == 2));
    assert!(undo.warnings[0].contains("Close it"), "{:?}", undo.warnings);
}
