//! The gated writes from the command line to the cluster and to Git: an API server
//! and a Git host on loopback, and what each of them was asked, in order.

mod asking;
mod bed;
mod breaking;
mod deleting;
mod editing;
mod knowing;
mod removing;
mod updating;
mod ways;
