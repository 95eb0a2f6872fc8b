//! Applying, trying and reverting configuration patches.
