//! Pushes a prepared change to a branch, and opens or updates its pull request.
//!
//! A pull request holds the change of one command, so that command's description covers its whole
//! diff. An open one is reused only if that stays true.
//!
//! | An open pull request for the object | Result |
//! |---|---|
//! | Has exactly this change | Nothing is pushed. An override adds the prefix `[override]`. |
//! | Sets the same fields to other values | The plugin pushes to it, and rewrites its description. |
//! | The same, but it is an `[override]` or was opened manually, and the new change is no override | A separate pull request |
//! | Changes anything else, including in commits that a user added | A separate pull request |
//!
//! The branch is `ichor/<verb>-<name>`. The push is never forced, and never reuses the branch of a merged or closed pull
//! request. If an override supersedes an earlier one, the earlier description is marked **Outdated**, and the user closes it.

use super::branch::{self, OVERRIDE, is_about, is_override, lists, mark};
use super::{Access, Change, Checkout, Error, Host, Prepared, PullRequest, Remote, Work, checkout};

/// GitLab and Gitea limit titles to 255 characters.
const TITLE: usize = 250;
/// Starts the description of an override's pull request once the cluster has another value.
const OUTDATED: &str = "**Outdated.** A later override set a field of this pull request again. Merging it can undo that override.";

/// The content of a pull request.
#[derive(Clone, Debug)]
pub struct Description {
    /// The verb in the branch name: `approve`, `update`, `delete`.
    pub verb: &'static str,
    /// The title, without the override prefix.
    pub title: String,
    /// The description, in Markdown.
    pub body: String,
    /// Whether the change has already been applied to the cluster.
    pub overridden: bool,
    /// Whether the change undoes another. No open pull request holds an undo back.
    pub is_undo: bool,
}

/// The result of proposing a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A pull request was opened.
    Opened(PullRequest),
    /// An open pull request already contained exactly this change.
    AlreadyOpen(PullRequest),
    /// The change was pushed to an open pull request, and replaced its earlier change.
    Updated(PullRequest),
    /// The branch was pushed, and the user must open the pull request.
    Pushed {
        /// The branch.
        branch: String,
        /// The link for opening the pull request, if the host printed one.
        link: Option<String>,
    },
    /// Git already contains the change.
    AlreadyInGit,
}

impl Outcome {
    /// The open pull request, if there is one.
    pub fn request(&self) -> Option<&PullRequest> {
        match self {
            Self::Opened(request) | Self::AlreadyOpen(request) | Self::Updated(request) => {
                Some(request)
            }
            Self::Pushed { .. } | Self::AlreadyInGit => None,
        }
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Opened(request) => write!(f, "opened pull request {}", request.url),
            Self::Updated(request) => write!(
                f,
                "pushed to the open pull request {}, replacing its earlier change and description",
                request.url
            ),
            Self::AlreadyOpen(request) => {
                write!(
                    f,
                    "pull request {} is already open and contains this change",
                    request.url
                )
            }
            Self::Pushed {
                branch,
                link: Some(link),
            } => write!(f, "pushed branch {branch}; open a pull request at {link}"),
            Self::Pushed { branch, link: None } => {
                write!(
                    f,
                    "pushed branch {branch}; open a pull request on your Git host"
                )
            }
            Self::AlreadyInGit => f.write_str("Git already contains this change"),
        }
    }
}

/// A prepared change, and its description.
#[derive(Clone, Copy)]
struct Proposal<'p> {
    /// What [`Checkout::prepare`] staged.
    prepared: &'p Prepared,
    /// The text of the pull request.
    description: &'p Description,
}

impl Proposal<'_> {
    /// The change that sets a list. It is computed from the cluster's list, and written whole.
    fn list(&self) -> Option<&Change> {
        let Work::Set(changes, _) = &self.prepared.work else {
            return None;
        };
        changes.iter().find(|change| change.value.is_array())
    }

    fn title(&self) -> String {
        let prefix = if self.description.overridden {
            OVERRIDE
        } else {
            ""
        };
        let title = format!("{prefix} {}", self.description.title);
        title.trim().chars().take(TITLE).collect()
    }

    fn body(&self) -> String {
        format!(
            "{}\n\n{}\n",
            self.description.body.trim_end(),
            mark(&self.prepared.object)
        )
    }
}

/// The result of [`Checkout::propose`].
#[derive(Debug)]
pub struct Published {
    /// Where the change is.
    pub outcome: Outcome,
    /// Problems with open pull requests that the user must resolve.
    pub warnings: Vec<String>,
}

/// How an open pull request's branch relates to a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fit {
    /// Its whole diff is the proposed change.
    Same,
    /// Its whole diff is the proposed change once the staged edit is pushed.
    Replaced,
    /// It changes something else too.
    Other,
}

impl Checkout {
    /// Commits and pushes what [`prepare`](Self::prepare) staged, then opens a pull request or
    /// updates an open one.
    ///
    /// # Errors
    /// If git or the host's API fails. When only the API fails, the branch is still pushed, and
    /// the next attempt reuses it.
    pub async fn propose(
        &self,
        prepared: &Prepared,
        description: &Description,
    ) -> Result<Published, Error> {
        let proposal = Proposal {
            prepared,
            description,
        };
        let object = &prepared.object;
        let mut warnings = Vec::new();
        let is_in_git = prepared.patch.is_empty();
        if is_in_git && !description.overridden {
            let outcome = Outcome::AlreadyInGit;
            return Ok(Published { outcome, warnings });
        }
        let first = branch::first(description.verb, &object.name);
        let taken = match self.branches(&first).await {
            Err(_) if is_in_git => Vec::new(),
            taken => taken?,
        };
        let mut host = if is_in_git && taken.is_empty() {
            Ok(None)
        } else {
            Box::pin(Host::connect(&self.git, &self.remote)).await
        };
        let mut known = Vec::new();
        for name in branch::names(&first).filter(|name| taken.contains(name)) {
            let Ok(Some(api)) = &host else { break };
            match api.find(&name).await {
                Ok(found) => known.extend(found),
                Err(error) => host = Err(error),
            }
        }
        let is_open =
            |request: &&PullRequest| request.is_open_for(&self.branch) && is_about(request, object);
        let open: Vec<&PullRequest> = known.iter().filter(is_open).collect();

        let mut outcome = is_in_git.then_some(Outcome::AlreadyInGit);
        if let Ok(Some(api)) = &host {
            for request in &open {
                if outcome.is_none() {
                    outcome = Box::pin(self.reuse(api, request, proposal, &mut warnings)).await?;
                }
            }
            let reused = outcome
                .as_ref()
                .and_then(Outcome::request)
                .map(|request| request.number);
            for other in open.iter().filter(|other| Some(other.number) != reused) {
                if outcome.is_none() {
                    check_list_is_free(other, proposal)?;
                }
                warnings.extend(report_conflict(api, other, proposal).await);
            }
        }
        let outcome = match outcome {
            Some(outcome) => outcome,
            None => Box::pin(self.open_new(host, &first, &taken, &known, proposal)).await?,
        };
        Ok(Published { outcome, warnings })
    }

    /// Brings the change to an open pull request, or returns `None` if it must not go there.
    async fn reuse(
        &self,
        api: &Host,
        request: &PullRequest,
        proposal: Proposal<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Outcome>, Error> {
        // The text of a person, and the claim that a change is applied, yield only to an override.
        let may_rewrite = proposal.description.overridden
            || (request.body.contains(&mark(&proposal.prepared.object)) && !is_override(request));
        // The new list lacks the items of the pull request's, unless an override has applied them.
        let may_replace = may_rewrite && (proposal.list().is_none() || is_override(request));
        let saved = self.save_state().await?;
        let fit = self
            .fit(&saved.commit, &request.branch, proposal.prepared)
            .await?;
        if fit == Fit::Other || (fit == Fit::Replaced && !may_replace) {
            self.return_to(&saved).await?;
            return Ok(None);
        }
        let (mut request, title, body) = (request.clone(), proposal.title(), proposal.body());
        if fit == Fit::Replaced {
            self.push(&request.branch, &title).await?;
        }
        if may_rewrite && (request.title != title || request.body.trim() != body.trim()) {
            match api.change(&request, &title, &body).await {
                Ok(()) => (request.title, request.body) = (title, body),
                Err(error) if fit == Fit::Same => warnings.push(format!(
                    "Warning: the description of pull request {} could not be updated, and may not match its diff: {error}",
                    request.url
                )),
                Err(error) => {
                    return Err(Error::Failed {
                        what: format!(
                            "the change was pushed to the open pull request {}, but its description still shows the earlier change: {error}",
                            request.url
                        ),
                        next: "Do not merge it yet. Run the command again to update the description.".to_owned(),
                    });
                }
            }
        }
        Ok(Some(if fit == Fit::Same {
            Outcome::AlreadyOpen(request)
        } else {
            Outcome::Updated(request)
        }))
    }

    /// Checks out `branch`, stages the change on it, and compares the whole diff with the proposal.
    async fn fit(&self, base: &str, branch: &str, prepared: &Prepared) -> Result<Fit, Error> {
        let (object, work) = (&prepared.object, &prepared.work);
        let Some(fork) = self.switch(branch, base).await? else {
            return Ok(Fit::Other);
        };
        let fit = match self.prepare(&prepared.sources, object, work).await {
            Ok(more) if more.patch.is_empty() => Fit::Same,
            Ok(_) => Fit::Replaced,
            // A partial build cannot show that the branch has already deleted the object.
            Err(Error::CannotTell(_)) if *work == Work::Remove => Fit::Same,
            Err(_) => return Ok(Fit::Other),
        };
        let whole = self.staged_since(&fork).await?;
        let is_whole = edits(&whole).eq(edits(&prepared.patch));
        Ok(if is_whole { fit } else { Fit::Other })
    }

    /// Pushes to the first free branch, and opens its pull request.
    async fn open_new(
        &self,
        host: Result<Option<Host>, Error>,
        first: &str,
        taken: &[String],
        known: &[PullRequest],
        proposal: Proposal<'_>,
    ) -> Result<Outcome, Error> {
        let (title, body) = (proposal.title(), proposal.body());
        for name in branch::names(first) {
            let link = if !taken.contains(&name) {
                self.push(&name, &title).await?
            } else if known.iter().all(|request| request.branch != name)
                && self.is_pushed(&name).await
            {
                None
            } else {
                continue;
            };
            let opened = match host {
                Ok(None) => return Ok(Outcome::Pushed { branch: name, link }),
                Ok(Some(api)) => api.create(&name, &self.branch, &title, &body).await,
                Err(error) => Err(error),
            };
            return opened.map(Outcome::Opened).map_err(|mut error| {
                if let Error::Failed { what, next } | Error::Unavailable { what, next } = &mut error {
                    let link = link.unwrap_or_else(|| self.remote.page());
                    *what = format!("branch {name} was pushed, but the pull request could not be created: {what}");
                    *next = format!("{next}\nYou can also open the pull request at {link}");
                }
                error
            });
        }
        Err(Error::Failed {
            what: format!(
                "all branch names from {first} to {first}-{} are taken",
                branch::LIMIT
            ),
            next: "Delete the merged or abandoned branches, then run the command again.".to_owned(),
        })
    }
}

/// The lines of a diff that do not depend on the unchanged text around its edits.
fn edits(diff: &str) -> impl Iterator<Item = &str> {
    let is_edit = |line: &&str| !line.starts_with([' ', '@']) && !line.starts_with("index ");
    diff.lines().filter(is_edit)
}

/// Two pull requests for one list would conflict, or the second would undo the first.
fn check_list_is_free(other: &PullRequest, proposal: Proposal<'_>) -> Result<(), Error> {
    let is_urgent = proposal.description.overridden || proposal.description.is_undo;
    match proposal.list() {
        Some(list) if !is_urgent && lists(other, &format!("{list}`")) => Err(Error::Failed {
            what: format!("the open pull request {} already changes {list}", other.url),
            next: "Merge or close it, then run the command again after the sync.".to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Warns if another open pull request sets a field of the proposal. If that one claims to be
/// applied, and the proposal is an override, also corrects its description.
async fn report_conflict(
    api: &Host,
    other: &PullRequest,
    proposal: Proposal<'_>,
) -> Option<String> {
    let fields = match &proposal.prepared.work {
        Work::Set(changes, _) => changes.iter().map(ToString::to_string).collect(),
        Work::Restore(_) => vec!["spec.patch".to_owned()],
        Work::Remove => Vec::new(),
    };
    let field = fields
        .iter()
        .find(|field| lists(other, &format!("{field}`")))?;
    let mut warning = format!(
        "Warning: the open pull request {} also sets {field}. Close it if you no longer want its change.",
        other.url
    );
    if proposal.description.overridden && is_override(other) && !other.body.starts_with(OUTDATED) {
        let body = format!("{OUTDATED}\n\n{}", other.body);
        if let Err(error) = api.change(other, &other.title, &body).await {
            warning = format!("{warning} It could not be marked as outdated: {error}");
        }
    }
    Some(warning)
}

/// Connects to a repository's pull request API. Returns `None` if no API is available.
///
/// # Errors
/// If the user does not trust the host, or the host is unreachable.
pub async fn requests(access: Access, repository: &str) -> Result<Option<Host>, Error> {
    let remote = Remote::parse(repository)?;
    let folder = crate::git::patch_file::temporary(&access.env);
    let git = checkout::Git::new(access, folder).await?;
    remote.check_known(&git.hosts)?;
    Box::pin(Host::connect(&git, &remote)).await
}
