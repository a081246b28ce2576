//! Real shells complete the commands and options of the tools.

use std::process::Command;

use anyhow::{Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::requirement::{program, skip};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};

use crate::stage::trial;

/// Each shell, and a script that prints its completion of the last word in `$TYPED`.
const SHELLS: [(&str, &str); 3] = [
    // Calls the function that is registered for the first word, as bash does after a tab.
    (
        "bash",
        r#"source <("$DOHLE" completion bash); COMP_WORDS=($TYPED); COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
        [[ $(complete -p "${COMP_WORDS[0]}") =~ -F\ ([^ ]+) ]]
        "${BASH_REMATCH[1]}" "${COMP_WORDS[0]}" "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#,
    ),
    (
        "fish",
        r"$DOHLE completion fish | source; complete --do-complete $TYPED | cut -f 1",
    ),
    // Only an interactive zsh completes. It gets a tab, and then a key that shows the line.
    (
        "zsh",
        r#"zmodload zsh/zpty; zpty shell zsh -f -i
        zpty -w shell 'autoload -U compinit; compinit -D -u; source <($DOHLE completion zsh)'
        zpty -w shell 'show() { print -r "word=<${${(z)BUFFER}[-1]}>" }; zle -N show; bindkey "^B" show; print rea""dy'
        zpty -r shell seen '*ready*'; zpty -w -n shell "$TYPED"$'\t\x02'
        zpty -r shell seen '*word=<*>'; print -r -- ${${seen##*word=<}%>}"#,
    ),
];

const TYPED_AND_COMPLETED: [(&str, &str); 5] = [
    ("dohle mirror stop --for", "--force"),
    ("dohle kafka-reas", "kafka-reassign-partitions"),
    ("dohle kafka-features upgrade --dry", "--dry-run"),
    ("kafka-log-dirs --desc", "--describe"),
    ("kafka-metadata-quorum.sh describe --repl", "--replication"),
];

pub(super) fn trials() -> [Trial; 3] {
    SHELLS.map(|(shell, script)| {
        trial(
            format!("own_tools::{shell}_completes_commands_and_options"),
            move || match program(shell, "--version", "the test of its completion") {
                Ok(()) => completes(shell, script).map(|()| Completion::Completed),
                Err(missing) => skip(&missing),
            },
        )
    })
}

fn completes(shell: &str, script: &str) -> Result<()> {
    // Keeps the user's own settings out, and the shell's files out of the user's folders.
    let home = tempfile::tempdir()?;
    for (typed, expected) in TYPED_AND_COMPLETED {
        let mut command = Command::new(shell);
        command
            .args(["-c", script])
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));

        command
            .env("HOME", home.path())
            .env("TERM", "vt100")
            .env("DOHLE", binary()?)
            .env("TYPED", typed);

        let offered = Running::start(format!("{shell}: {typed}"), command)?
            .succeed(PATIENCE)?
            .output;
        ensure!(offered == [expected], "{typed}: {offered:?}");
    }

    Ok(())
}
