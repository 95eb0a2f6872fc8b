#!/usr/bin/env bash
# Runs rustc, and leaves tests unoptimized unless they compute for long.
#
# Such a test compiles in a third of the time, and still calls the optimized libraries. A profile
# cannot express this, because its settings apply to whole packages. Level 0 alone would enable the
# debug assertions that Cargo.toml disables.
case " $* " in
*" --crate-name simulation "* | *" --crate-name model "* | *" --crate-name lock "* | *" --crate-name rollout "*) exec "$@" ;;
*" --test "*) exec "$@" -C opt-level=0 -C debug-assertions=off ;;
*) exec "$@" ;;
esac
