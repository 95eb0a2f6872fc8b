//! Verifying that a TalosMachine describes the machine that responds.
