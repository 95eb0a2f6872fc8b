//! Tests writes to objects that Argo CD or Flux manages, with the shipped webhook and RBAC.

/// Declares a test for Argo CD and one for Flux, which both call the function `$name`.
macro_rules! test_both_managers {
    ($name:ident) => {
        mod $name {
            use crate::beds::{ARGO_CD, FLUX};
            use crate::override_gate::reset::with_reset;

            #[test]
            fn argocd() {
                with_reset(&ARGO_CD, super::$name);
            }

            #[test]
            fn flux() {
                with_reset(&FLUX, super::$name);
            }
        }
    };
}

mod argocd;
mod flux;
mod holders;
mod outage;
mod plugin;
mod policy;
mod records;
mod reset;
mod writes;
