//! Tests unexpected machines and manually edited objects.

mod objects;
mod who;
