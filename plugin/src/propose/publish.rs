//! Pushes a prepared change to a branch, and opens or updates its pull request.

use super::source::Source;
use super::{Access, Checkout, Error, Host, Object, Prepared, PullRequest, Remote, Work, checkout};

/// The number of branch names to try before manual cleanup is needed. Hosts keep merged branches.
const BRANCHES: usize = 99;
/// GitLab and Gitea limit titles to 255 characters.
const TITLE: usize = 250;
/// The title prefix of an override's pull request.
const OVERRIDE: &str = "[override]";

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
}

/// The result of proposing a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A pull request was opened.
    Opened(PullRequest),
    /// A pull request was already open, and it now contains the change.
    Extended(PullRequest),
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
            Self::Opened(request) | Self::Extended(request) => Some(request),
            Self::Pushed { .. } | Self::AlreadyInGit => None,
        }
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Opened(request) => write!(f, "opened pull request {}", request.url),
            Self::Extended(request) => {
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

impl Checkout {
    /// Commits and pushes what [`prepare`](Self::prepare) staged, then opens a pull request or
    /// extends the open one.
    ///
    /// # Errors
    /// If git or the host's API fails. When only the API fails, the branch is still pushed, and
    /// the next attempt reuses it.
    pub async fn propose(
        &self,
        prepared: &Prepared,
        sources: &[Source],
        object: &Object,
        work: &Work,
        description: &Description,
    ) -> Result<Outcome, Error> {
        if prepared.patch.is_empty() {
            return Ok(Outcome::AlreadyInGit);
        }
        let mut host = Box::pin(Host::connect(&self.git, &self.remote)).await;
        let mark_of_override = if description.overridden { OVERRIDE } else { "" };
        let title = format!("{mark_of_override} {}", description.title);
        let title: String = title.trim().chars().take(TITLE).collect();
        let body = format!("{}\n\n{}\n", description.body.trim_end(), mark(object));
        let first = branch(description.verb, &object.name);
        let taken = self.branches(&first).await?;
        for number in 1..=BRANCHES {
            let name = numbered(&first, number);
            let mut requests = Vec::new();
            if let Ok(Some(api)) = &host {
                match api.find(&name).await {
                    Ok(found) => requests = found,
                    Err(error) => host = Err(error),
                }
            }
            if let Ok(Some(api)) = &host
                && let Some(request) = requests
                    .iter()
                    .find(|request| request.is_open_for(&self.branch))
            {
                if !is_about(request, object) {
                    continue;
                }
                self.switch(&name).await?;
                match self.prepare(sources, object, work).await {
                    Ok(more) if more.patch.is_empty() => {}
                    Ok(_) => drop(self.push(&name, &title).await?),
                    // A partial build cannot show that the branch has already deleted the object.
                    Err(Error::CannotTell(_))
                        if *work == Work::Remove && self.contains(&prepared.patch).await => {}
                    Err(error) => return Err(error),
                }
                // Reviewers should see that the change is now live, but the proposal stands even
                // if the title cannot be changed.
                let mut request = request.clone();
                if description.overridden
                    && !request.title.starts_with(OVERRIDE)
                    && api.change(&request, &title, &body).await.is_ok()
                {
                    (request.title, request.body) = (title, body);
                }
                return Ok(Outcome::Extended(request));
            }
            let link = if !taken.contains(&name) {
                self.push(&name, &title).await?
            } else if requests.is_empty() && self.is_pushed(&name).await {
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
            what: format!("all branch names from {first} to {first}-{BRANCHES} are taken"),
            next: "Delete the merged or abandoned branches, then run the command again.".to_owned(),
        })
    }
}

/// The branch name for a verb and an object. File systems limit names to 255 characters.
fn branch(verb: &str, name: &str) -> String {
    let name: String = name.chars().take(200).collect();
    format!("ichor/{verb}-{name}")
}

/// Numbers the branch name, for when an earlier branch was merged but not deleted.
fn numbered(first: &str, number: usize) -> String {
    match number {
        1 => first.to_owned(),
        number => format!("{first}-{number}"),
    }
}

/// A marker that identifies a pull request's object. It is hidden in rendered Markdown.
fn mark(object: &Object) -> String {
    format!("<!-- ichor: {object} -->")
}

/// Excludes pull requests marked for another object. Manually opened ones have no marker and match.
fn is_about(request: &PullRequest, object: &Object) -> bool {
    request.body.contains(&mark(object)) || !request.body.contains("<!-- ichor: ")
}

/// Finds the newest pull request that proposed `verb` for an object.
///
/// # Errors
/// If a request to the host fails.
pub async fn request_of(
    host: &Host,
    verb: &str,
    object: &Object,
) -> Result<Option<PullRequest>, Error> {
    let first = branch(verb, &object.name);
    let mut newest = None;
    for number in 1..=BRANCHES {
        let all = host.find(&numbered(&first, number)).await?;
        let Some(found) = all.into_iter().find(|request| is_about(request, object)) else {
            break;
        };
        newest = Some(found);
    }
    Ok(newest)
}

/// Connects to a repository's pull request API. Returns `None` if no API is available.
///
/// # Errors
/// If the user does not trust the host, or the host is unreachable.
pub async fn requests(access: Access, repository: &str) -> Result<Option<Host>, Error> {
    let remote = Remote::parse(repository)?;
    let folder = crate::write::patch_file::temporary(&access.env);
    let git = checkout::Git::new(access, folder).await?;
    remote.check_known(&git.hosts)?;
    Box::pin(Host::connect(&git, &remote)).await
}
