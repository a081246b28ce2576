//! The binary names its build. Because of this test, `cargo test` also builds the binary that the integration tests
//! run.

use std::process::Command;

#[test]
fn version_names_the_commit() {
    let said = Command::new(env!("CARGO_BIN_EXE_dohle"))
        .arg("--version")
        .output()
        .unwrap();
    let expected = format!(
        "dohle {} (commit {})\n",
        env!("CARGO_PKG_VERSION"),
        env!("DOHLE_COMMIT")
    );
    assert_eq!(String::from_utf8(said.stdout).unwrap(), expected);
}
