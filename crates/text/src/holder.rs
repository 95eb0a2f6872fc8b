//! Parses the holder of the cluster lock, for the programs that may not link the lock itself.

/// Splits `PURPOSE/KIND/NAME/UID`.
pub fn operation(text: &str) -> Option<[&str; 4]> {
    let parts: [&str; 4] = text.split('/').collect::<Vec<_>>().try_into().ok()?;
    parts
        .iter()
        .all(|part| !part.is_empty() && !part.contains('@'))
        .then_some(parts)
}

/// Splits a Lease's `holderIdentity` into its [`operation`] and the agent instance after the `@`.
pub fn identity(text: &str) -> Option<([&str; 4], &str)> {
    let (rest, instance) = text.rsplit_once('@')?;
    (!instance.is_empty() && !instance.contains('/')).then_some((operation(rest)?, instance))
}
