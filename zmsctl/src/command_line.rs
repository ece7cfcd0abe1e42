//! The command line of this process, without its secrets.

use zms_core::command::quoted;

/// The values of these options are passwords.
const SECRET_OPTIONS: [&str; 2] = ["--zk-auth", "--zk-sasl"];

/// Returns the command line as it can be pasted.
pub(crate) fn current() -> String {
    words().join(" ")
}

/// Returns the command that does what this one has planned, with further `options` that are quoted already.
pub(crate) fn without_plan(options: &str) -> String {
    let mut words = words();
    let operands = words.split_off(words.iter().position(|word| word == "--").unwrap_or(words.len()));
    words.retain(|word| word != "--plan");
    words.extend(Some(options.trim().to_owned()).filter(|options| !options.is_empty()));
    [words, operands].concat().join(" ")
}

fn words() -> Vec<String> {
    masked(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()))
}

fn masked(mut arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut words = vec!["zmsctl".to_owned()];
    while let Some(argument) = arguments.next() {
        let option = argument.split('=').next().unwrap_or_default();
        if SECRET_OPTIONS.contains(&option) {
            words.push(format!("{option} USER:PASSWORD"));
            if option == argument {
                arguments.next();
            }
        } else {
            words.push(quoted(&argument));
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::masked;

    #[test]
    fn the_command_has_no_password() {
        let line = "--zk-auth u:secret topic migrate orders --zk-sasl=u:secret --to b";
        assert_eq!(
            masked(line.split(' ').map(str::to_owned)).join(" "),
            "zmsctl --zk-auth USER:PASSWORD topic migrate orders --zk-sasl USER:PASSWORD --to b"
        );
    }
}
