//! Tests rolling reboots. Boots are held and released by the tests, so no result depends on timing.

mod workers;
