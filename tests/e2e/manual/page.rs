//! Reads the commands and the recorded output of a page.

use std::path::PathBuf;

use ichor_test_env::manual::page::{Page, Step, Volatile};

#[test]
fn only_volatile_and_elided_output_may_differ() {
    let text = "1. Run:\n\n   ```console\n   $ a\n   took 3s\n   ...\n   done\n   $ b\n   ```\n";
    let page = Page::parse(PathBuf::new(), text);
    let [Step::Shown(a), Step::Shown(b)] = &page.steps[..] else {
        panic!("{:?}", page.steps);
    };
    let volatile = Volatile::parse(ichor_test_env::manual::page::VOLATILE);
    assert!(a.matches("took 1m20s\none\ntwo\ndone\n", &volatile));
    assert!(!a.matches("took 3s\nfailed\n", &volatile));
    assert!(!a.matches("took 3s\ndone\nwarning\n", &volatile));
    assert!(b.matches("", &volatile) && !b.matches("error\n", &volatile));
    assert_eq!(
        page.updated(&[(a, "x\n\ny\n".to_owned()), (b, "z\n".to_owned())]),
        "1. Run:\n\n   ```console\n   $ a\n   x\n\n   y\n   $ b\n   z\n   ```\n"
    );
}
