//! `rarog example`: writes starter programs and their input to the current directory.
//!
//! The examples are the files in `examples/` and the recipes in `docs/guides/recipes.md`. The first two lines of each
//! program hold its description and the command that runs it.

use crate::args::ExampleArgs;
use crate::failure::{Failure, exit_code};
use crate::{files, stdout};
use rarog_lang::check::suggestion::nearest;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

/// A program and the files that it needs, as names and contents; the program is the first.
struct Example(Vec<(String, Vec<u8>)>);

/// The only model that the recipes use.
const MODEL: (&str, &[u8]) = ("fraud.onnx", include_bytes!("../examples/fraud.onnx"));

macro_rules! files {
    ($($name:literal),+) => { Example(vec![$(($name.into(), include_str!(concat!("../examples/", $name)).replace(FOLDER, "").into())),+]) };
}

fn examples() -> Vec<Example> {
    let starters = [
        files!("hot.vpl", "hot.jsonl"),
        files!("visits.vpl", "visits.evt"),
        files!("logins.vpl", "logins.jsonl"),
        files!(
            "maintenance/program.vpl",
            "maintenance/devices.csv",
            "maintenance/input.jsonl",
            "maintenance/expected.jsonl"
        ),
        files!("sensors.vpl"),
        files!("relay.vpl"),
        files!("mistakes.vpl"),
    ];
    starters.into_iter().chain(include_str!("../docs/guides/recipes.md").split("\n## ").filter_map(recipe)).collect()
}

/// Parses a section of the recipes: its title, the command that writes it, its program and its input.
fn recipe(section: &str) -> Option<Example> {
    let between = |start: &str, end: &str| Some(section.split_once(start)?.1.split_once(end)?.0);
    let title = section.lines().next()?;
    let name = between("`rarog example ", "`")?;
    let program = between("```vpl\n", "```")?;
    let input = between("```evt\n", "```")?;
    let program = format!("# {title}.\n#   rarog run {name}.vpl --input {name}.evt\n{program}");
    let model = program.contains(MODEL.0).then(|| (MODEL.0.into(), MODEL.1.into()));
    Some(Example(
        [(format!("{name}.vpl"), program.into()), (format!("{name}.evt"), input.into())]
            .into_iter()
            .chain(model)
            .collect(),
    ))
}

/// The examples' directory in the repository, which is stripped from their text.
const FOLDER: &str = "examples/";

impl Example {
    fn name(&self) -> &str {
        self.0[0].0.trim_end_matches("/program.vpl").trim_end_matches(".vpl")
    }

    /// Returns a line of the program's leading comment.
    fn comment(&self, line: usize) -> String {
        let program = String::from_utf8_lossy(&self.0[0].1);
        program.lines().nth(line).unwrap_or_default().trim_start_matches(['#', ' ']).into()
    }

    /// Writes the example's files. Writes nothing if any of them already exists.
    fn write(&self, folder: &Path) -> Result<(), Failure> {
        let paths: Vec<_> = self.0.iter().map(|(name, _)| folder.join(name)).collect();
        if let Some(existing) = paths.iter().find(|path| fs::symlink_metadata(path).is_ok()) {
            let existing = existing.display();
            return Err(Failure::usage(format!("{existing} already exists; move it, or use another directory")));
        }
        for (path, (_, content)) in paths.iter().zip(&self.0) {
            let written = path
                .parent()
                .map_or(Ok(()), fs::create_dir_all)
                .and_then(|()| File::create_new(path))
                .and_then(|mut file| file.write_all(content));
            written.map_err(|error| Failure::usage(files::cannot_write(path, &error)))?;
        }
        Ok(())
    }
}

/// Writes an example, or lists them.
pub fn main(args: &ExampleArgs) -> ExitCode {
    let Some(name) = &args.name else {
        let line = |example: &Example| format!("{:<15} {}\n", example.name(), example.comment(0));
        let lines: String = examples().iter().map(line).collect();
        stdout::print(&format!("{lines}\n`rarog example NAME` writes one into the current directory.\n"));
        return ExitCode::SUCCESS;
    };
    exit_code("example", write(name))
}

fn write(name: &str) -> Result<(), Failure> {
    let examples = examples();
    let names = || examples.iter().map(Example::name);
    let Some(example) = examples.iter().find(|example| example.name() == name) else {
        let instead = match nearest(name, names()) {
            Some(suggestion) => format!("did you mean {suggestion}?"),
            None => format!("there are {}", names().collect::<Vec<_>>().join(", ")),
        };
        return Err(Failure::usage(format!("there is no example {name}; {instead}")));
    };
    example.write(Path::new(""))?;
    let written = example.0.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(" and ");
    stdout::print(&format!("wrote {written}; now try\n  {}\n", example.comment(1)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_start_with_description_and_command() {
        for example in examples() {
            let about = example.comment(0);
            let command = example.comment(1);
            assert!(about.ends_with(['.', ':']), "{about}");
            assert!(command.starts_with("rarog ") && command.contains(&example.0[0].0), "{command}");
        }
    }
}
