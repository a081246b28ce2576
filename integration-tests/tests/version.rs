//! Checks that the chart and the manual name the version that is being built.

use std::fs;

use dohle_integration_tests::checkout::package_folder;

#[test]
fn the_chart_and_the_manual_name_this_version() {
    let version = env!("CARGO_PKG_VERSION");
    for (path, text) in [
        (
            "packaging/helm/dohle/Chart.yaml",
            format!("\nversion: {version}\nappVersion: {version}\n"),
        ),
        ("CHANGELOG.md", format!("\n## {version}\n")),
        ("docs/upgrading.md", format!("**version {version}**")),
        ("docs/upgrading.md", format!("dohle_{version}_amd64.deb")),
        ("docs/installation.md", format!("dohle_{version}_amd64.deb")),
        (
            "docs/guides/tests.md",
            format!("<artifactId>dohle</artifactId><version>{version}</version>"),
        ),
        ("docs/kubernetes.md", format!("`{version}`")),
        (
            "fuzz/Cargo.lock",
            format!("name = \"dohle-protocol\"\nversion = \"{version}\""),
        ),
    ] {
        let content = fs::read_to_string(package_folder().join("..").join(path)).unwrap();
        assert!(content.contains(&text), "{path} lacks {text:?}");
    }
}
