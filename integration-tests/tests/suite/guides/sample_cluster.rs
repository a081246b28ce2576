//! The script behind `make cluster`, which uses the printed ports, too.

use anyhow::{Result, ensure};
use dohle_integration_tests::checkout::package_folder;

use super::terminal::Terminal;

/// Starts the nodes, sends `$signal` to the script once they are ready, and counts their clean shutdowns. The output
/// ends with the last node.
const SIGNAL_THE_SCRIPT: &str = r#"
exec 3< <(exec scripts/cluster dohle 2>&1)
script=$! ready=0
while [ "$ready" -lt 3 ] && read -r line <&3; do
    [[ $line != *' ready '* ]] || ready=$((ready + 1))
done
kill "-$signal" "$script"
grep --count 'dohle::server: stopped' <&3"#;

/// No node outlives the script, and the script does not go on with two nodes if `make run` has the port of the third.
pub(super) fn ends_as_a_whole(terminal: &mut Terminal) -> Result<()> {
    let checkout = package_folder().join("..");
    terminal.run(&format!(
        "cp --recursive '{0}/config' '{0}/scripts' .",
        checkout.display()
    ))?;

    for signal in ["HUP", "KILL"] {
        let printed = terminal.run(&format!("signal={signal}{SIGNAL_THE_SCRIPT}"))?;
        ensure!(
            printed.last().is_some_and(|count| count == "3"),
            "after SIG{signal}: {printed:?}"
        );
    }

    terminal.start_make_run()?;

    let printed = terminal.run(
        "scripts/cluster dohle >cluster.log 2>&1 || echo \"status $?\"; grep ^Node cluster.log",
    )?;
    let expected = [
        "status 1",
        "Node 1 has failed; its log says why. Stopping the others.",
    ];
    ensure!(printed == expected, "{printed:?}");

    terminal.stop_make_run()
}
