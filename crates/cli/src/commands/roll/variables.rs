//! Keeps `--restart` and `--verify` out of klamm's output, because a shell may have expanded a
//! secret into them. Only a plain path is printed. A variable stands for any other command.

use crate::ui::command::flag;

/// A flag whose value is a shell command.
#[derive(Clone, Copy)]
pub(super) struct CommandFlag {
    name: &'static str,
    variable: &'static str,
}

pub(super) const RESTART: CommandFlag = CommandFlag {
    name: "restart",
    variable: "RESTART",
};
pub(super) const VERIFY: CommandFlag = CommandFlag {
    name: "verify",
    variable: "VERIFY",
};

impl CommandFlag {
    /// Formats this flag for a shell.
    pub(super) fn format(self, command: &str) -> String {
        if is_plain_path(command) {
            flag(self.name, command)
        } else {
            self.reference()
        }
    }

    /// Names what the operator edits to change the `command` in a printed roll.
    pub(super) fn source(self, command: &str) -> String {
        if is_plain_path(command) {
            format!("--{}", self.name)
        } else {
            self.variable.to_owned()
        }
    }

    /// A shell that lacks the variable fails, and does not run klamm.
    fn reference(self) -> String {
        format!("--{} \"${{{}:?}}\"", self.name, self.variable)
    }
}

/// Appends one comment that says how to set the variables to which `lines` refer.
pub(super) fn explained(mut lines: Vec<String>) -> Vec<String> {
    let assignments: Vec<_> = [RESTART, VERIFY]
        .into_iter()
        .filter(|flag| lines.iter().any(|line| line.contains(&flag.reference())))
        .map(|flag| format!("{}='your --{} command'", flag.variable, flag.name))
        .collect();

    if !assignments.is_empty() {
        let assignments = assignments.join(" and ");
        lines.push(format!("# the shell must have {assignments}"));
    }
    lines
}

fn is_plain_path(command: &str) -> bool {
    command
        .chars()
        .all(|character| character.is_alphanumeric() || "/._-+~".contains(character))
}

#[cfg(all(test, unix))]
mod tests {
    use std::process::{Command, Output};

    use super::*;

    fn paste(flag: &str, variables: &[(&str, &str)]) -> Output {
        Command::new("/bin/sh")
            .env_clear()
            .envs(variables.iter().copied())
            .args(["-c", &format!("printf '%s|' {flag}")])
            .output()
            .expect("sh is installed")
    }

    #[test]
    fn command_that_is_no_plain_path_is_printed_as_its_variable() {
        for command in [
            "./probe s3cret",
            "./probe\ts3cret",
            "./probe\ns3cret",
            "./probe<<<s3cret",
            "./probe${IFS}s3cret",
            "KEY=s3cret;./probe",
            "{./probe,s3cret}",
        ] {
            let flag = VERIFY.format(command);
            assert!(!flag.contains("s3cret"), "{flag}");

            let pasted = paste(&flag, &[("VERIFY", command)]);
            assert_eq!(pasted.stdout, format!("--verify|{command}|").as_bytes());

            let elsewhere = paste(&flag, &[]);
            assert!(!elsewhere.status.success() && elsewhere.stdout.is_empty());
        }
    }

    #[test]
    fn plain_path_is_printed_without_a_comment() {
        for path in ["false", "./restart.sh", "~/bin/é_1", "/opt/kafka-4.4/up"] {
            let flag = RESTART.format(path);

            let pasted = paste(&flag, &[]);
            assert_eq!(pasted.stdout, format!("--restart|{path}|").as_bytes());
            assert_eq!(explained(vec![flag.clone()]), [flag]);
        }
    }

    #[test]
    fn variables_are_explained_once() {
        let roll = format!("{} {}", RESTART.format("a b"), VERIFY.format("c d"));
        let comment = "# the shell must have RESTART='your --restart command' and \
                       VERIFY='your --verify command'";

        assert_eq!(explained(vec![roll.clone(); 2]), [&roll, &roll, comment]);
    }
}
