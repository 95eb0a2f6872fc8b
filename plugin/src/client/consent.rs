//! Asks the user before a write. `--yes` and a dry run give every consent.

use ichor_text::printable;

use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// What a write needs from the user.
#[derive(Clone, Copy, Debug)]
pub enum Consent<'a> {
    /// A question that is asked only on a terminal.
    Optional(&'a str),
    /// Like `Optional`, but a script needs `--yes`.
    Required(&'a str),
    /// The user must type `word`, so that a habit cannot answer. A script needs `--yes`.
    Typed { warning: &'a str, word: &'a str },
}

impl Session {
    /// Whether a write still needs its consent.
    pub fn needs_consent(&self) -> bool {
        !self.yes && !self.is_dry()
    }

    /// The same session for the steps that an answered question covers.
    #[must_use]
    pub fn with_consent(&self) -> Self {
        let mut session = self.clone();
        session.yes = true;
        session
    }

    /// Whether [`Consent::Optional`] asks its question.
    pub fn asks(&self, io: &Io<'_>) -> bool {
        self.needs_consent() && io.is_interactive()
    }

    /// Fails if a consent is required, and nobody could give that consent.
    pub fn require_terminal(&self, io: &Io<'_>) -> Result<(), Error> {
        if self.needs_consent() && !io.in_is_terminal {
            return Err(Error::usage(
                "nothing was changed, because the command requires confirmation, but stdin is not a terminal. To skip the prompt, add --yes",
            ));
        }
        Ok(())
    }

    /// Fails unless the user gives `consent`.
    pub fn obtain(&self, consent: Consent<'_>, io: &mut Io<'_>) -> Result<(), Error> {
        let is_given = match consent {
            _ if !self.needs_consent() => true,
            Consent::Optional(question) => !io.is_interactive() || io.confirm(question),
            Consent::Required(question) => {
                self.require_terminal(io)?;
                io.confirm(question)
            }
            Consent::Typed { warning, word } => {
                self.require_terminal(io)?;
                let quote = if word.contains(' ') { "\"" } else { "" };
                let prompt = format!("{warning}\nType {quote}{word}{quote} to continue: ");
                io.ask(&prompt).as_deref() == Some(word)
            }
        };
        let declined = || Error::failed("not confirmed; no changes were made");
        is_given.then_some(()).ok_or_else(declined)
    }

    /// Names the TalosCluster `name` in a question, so that the user notices a wrong context.
    pub fn locate(&self, name: &str) -> String {
        let (namespace, place) = (&self.namespace, &self.place);
        printable(&format!("TalosCluster {namespace}/{name} ({place})")).into_owned()
    }
}
