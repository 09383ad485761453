//! `mqadmin completion SHELL`: a script that lets a shell complete commands and their options. Pure.

use std::fmt::Write as _;

use crate::command::{self, BUILT_IN, Command};
use crate::options::Opt;

/// The shells that there is a script for, each with the line that loads the script.
pub const SHELLS: [(&str, &str); 3] = [
    ("bash", "source <(mqadmin completion bash)"),
    ("zsh", "source <(mqadmin completion zsh)"),
    ("fish", "mqadmin completion fish | source"),
];

/// The script for a shell, `None` for one that is not among [`SHELLS`].
#[must_use]
pub fn script(shell: &str) -> Option<String> {
    let commands = command::all();
    match shell {
        "bash" => Some(bash(&commands)),
        "zsh" => Some(zsh(&commands)),
        "fish" => Some(fish(&commands)),
        _ => None,
    }
}

/// How the option is typed, both forms.
fn spellings(option: &Opt) -> Vec<String> {
    let short = Some(format!("-{}", option.short)).filter(|_| !option.short.is_empty());
    short
        .into_iter()
        .chain([format!("--{}", option.long)])
        .collect()
}

fn bash(commands: &[Command]) -> String {
    let names: Vec<&str> = commands.iter().map(|command| command.name).collect();
    let all = names.join(" ");
    let built_in = BUILT_IN.map(|(name, _)| name).join(" ");
    let mut cases = String::new();
    for command in commands {
        let options = command.options();
        let words: Vec<String> = options.iter().flat_map(spellings).collect();
        // Writing to a String cannot fail, here and below.
        let _ok = writeln!(
            cases,
            "    {}) words='{}' ;;",
            command.name,
            words.join(" ")
        );
    }
    let shells = SHELLS.map(|(shell, _)| shell).join(" ");
    format!(
        "# Completes mqadmin in bash.\n\
         _mqadmin() {{\n  \
           local word=\"${{COMP_WORDS[COMP_CWORD]}}\" words=''\n  \
           if [ \"$COMP_CWORD\" -eq 1 ]; then\n    \
             words='{all} {built_in}'\n  \
           else\n    \
             case \"${{COMP_WORDS[1]}}\" in\n    \
             help) [ \"$COMP_CWORD\" -eq 2 ] && words='{all}' ;;\n    \
             completion) [ \"$COMP_CWORD\" -eq 2 ] && words='{shells}' ;;\n\
         {cases}    \
             esac\n  \
           fi\n  \
           COMPREPLY=($(compgen -W \"$words\" -- \"$word\"))\n\
         }}\n\
         complete -o default -F _mqadmin mqadmin\n"
    )
}

/// Text for a string in single quotes. Characters with a meaning for zsh's `_describe` and
/// `_arguments` are escaped.
fn zsh_text(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        match character {
            '\'' => escaped.push_str("'\\''"),
            ':' | '[' | ']' | '\\' => escaped.extend(['\\', character]),
            other => escaped.push(other),
        }
    }
    escaped
}

fn zsh(commands: &[Command]) -> String {
    let (mut names, mut cases) = (String::new(), String::new());
    for (name, description) in BUILT_IN {
        let _ok = writeln!(names, "    '{name}:{}'", zsh_text(description));
    }
    for command in commands {
        let description = zsh_text(command.description);
        let _ok = writeln!(names, "    '{}:{description}'", command.name);
        let _ok = write!(cases, "    {}) _arguments", command.name);
        for option in command.options() {
            let description = zsh_text(option.description);
            let value = if option.takes_value {
                ":value:_files"
            } else {
                ""
            };
            for spelling in spellings(&option) {
                let _ok = write!(cases, " '{spelling}[{description}]{value}'");
            }
        }
        cases.push_str(" ;;\n");
    }
    let shells = SHELLS.map(|(shell, _)| shell).join(" ");
    format!(
        "#compdef mqadmin\n\
         # Completes mqadmin in zsh.\n\
         _mqadmin() {{\n  \
           local -a commands\n  \
           commands=(\n{names}  )\n  \
           if (( CURRENT == 2 )); then\n    \
             _describe command commands\n    \
             return\n  \
           fi\n  \
           local command=$words[2]\n  \
           shift words\n  \
           (( CURRENT -= 1 ))\n  \
           case $command in\n    \
             help) _describe command commands ;;\n    \
             completion) _values shell {shells} ;;\n{cases}  \
           esac\n\
         }}\n\
         compdef _mqadmin mqadmin\n"
    )
}

fn fish_text(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\'', "\\'")
}

fn fish(commands: &[Command]) -> String {
    let mut script = "# Completes mqadmin in fish.\n".to_owned();
    let first = "complete -c mqadmin -f -n __fish_use_subcommand";
    for (name, description) in command::described() {
        let _ok = writeln!(script, "{first} -a {name} -d '{}'", fish_text(description));
    }
    for (shell, _) in SHELLS {
        let _ok = writeln!(
            script,
            "complete -c mqadmin -f -n '__fish_seen_subcommand_from completion' -a {shell}"
        );
    }
    for command in commands {
        for option in command.options() {
            let short = match option.short {
                "" => String::new(),
                short if short.len() == 1 => format!(" -s {short}"),
                longer => format!(" -o {longer}"),
            };
            let value = if option.takes_value { " -r" } else { "" };
            let _ok = writeln!(
                script,
                "complete -c mqadmin -n '__fish_seen_subcommand_from {}'{short} -l {}{value} -d '{}'",
                command.name,
                option.long,
                fish_text(option.description)
            );
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shell_gets_every_command_with_its_options() {
        for (shell, _) in SHELLS {
            let script = script(shell).unwrap();
            for command in command::all() {
                assert!(script.contains(command.name), "{shell}: {}", command.name);
            }
            assert!(script.contains("namesrvAddr"), "{shell}");
        }
        assert!(script("tcsh").is_none());
    }

    /// What bash offers after `words`, the last of which is being typed.
    fn offered(words: &[&str]) -> Vec<String> {
        let typed = words.iter().map(|word| format!("'{word}'"));
        let asked = format!(
            "{}\nCOMP_WORDS=({}); COMP_CWORD={}; _mqadmin; printf '%s\\n' \"${{COMPREPLY[@]}}\"",
            script("bash").unwrap(),
            typed.collect::<Vec<_>>().join(" "),
            words.len() - 1
        );
        let output = std::process::Command::new("bash")
            .args(["-c", &asked])
            .output()
            .unwrap();
        assert!(output.stderr.is_empty(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        text.lines().map(ToOwned::to_owned).collect()
    }

    #[test]
    fn bash_completes_commands_and_options() {
        assert_eq!(offered(&["mqadmin", "topicSt"]), ["topicStatus"]);
        assert_eq!(offered(&["mqadmin", "help", "topicSt"]), ["topicStatus"]);
        assert_eq!(offered(&["mqadmin", "topicStatus", "--to"]), ["--topic"]);
        assert_eq!(offered(&["mqadmin", "completion", "z"]), ["zsh"]);
    }
}
