//! Scripts with which shells complete commands and options. They are made from the declarations that the tools parse
//! with.

use clap::{Arg, ArgAction, Command, ValueHint};
use clap_complete::{Shell, generate};

use crate::options::{Spec, Takes, VERSION};
use crate::{Syntax, TOOLS, Tool};

/// Completes `TOOL` as `dohle TOOL`. The generated scripts for bash find no commands of a program with a hyphen in its
/// name.
const BASH_TOOLS: &str = r#"
_dohle_tool() {
    local tool=${1##*/}
    COMP_WORDS=(dohle "${tool%.sh}" "${COMP_WORDS[@]:1}")
    COMP_CWORD=$((COMP_CWORD + 1))
    _dohle dohle "$2" "$3"
}
complete -F _dohle_tool -o bashdefault -o default"#;

/// The script for the `binary` with the tools as further commands, and for each tool under its own name, with and
/// without `.sh`.
#[must_use]
pub fn completion_script(shell: Shell, binary: Command) -> Vec<u8> {
    let mut script = Vec::new();
    generate(
        shell,
        &mut binary.subcommands(TOOLS.iter().map(command)),
        "dohle",
        &mut script,
    );

    if shell == Shell::Bash {
        let names = TOOLS.iter().map(|tool| format!(" {0} {0}.sh", tool.name));
        script.extend(format!("{BASH_TOOLS}{}\n", names.collect::<String>()).bytes());
        return script;
    }

    for tool in TOOLS {
        for ending in ["", ".sh"] {
            generate(
                shell,
                &mut command(tool),
                format!("{}{ending}", tool.name),
                &mut script,
            );
        }
    }

    script
}

fn command(tool: &Tool) -> Command {
    match tool.syntax {
        Syntax::Options(specs) => Command::new(tool.name)
            .about(tool.purpose)
            .args(specs.iter().chain([&VERSION]).map(option)),
        Syntax::Commands(command) => command(),
    }
}

fn option((name, takes, help): &Spec) -> Arg {
    let option = Arg::new(name).long(name).help(help);

    match takes {
        Takes::Nothing => option.action(ArgAction::SetTrue),
        Takes::Value(value) | Takes::MaybeValue(value) => {
            option.value_hint(if value.starts_with("FILE") {
                ValueHint::FilePath
            } else {
                ValueHint::Other
            })
        }
    }
}
