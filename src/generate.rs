//! `rarog generate`: writes seeded random events as JSON lines to stdout or a file.

use crate::args::{GenerateArgs, Set};
use crate::exit;
use rarog_connectors::generator::{DataSet, Generator, GeneratorConfig, SetLines};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::process::ExitCode;

/// Default number of lines.
const DEFAULT_COUNT: u64 = 1000;
/// Size of the output buffer.
const BUFFER_BYTES: usize = 1 << 20;

/// Writes the events.
pub fn main(args: &GenerateArgs) -> ExitCode {
    if args.set != Set::Readings && (args.rate.is_some() || args.keys.is_some()) {
        say_line!(
            "rarog generate: --rate and --keys apply only to the set readings; the others are determined by --count and --seed"
        );
        return ExitCode::from(exit::USAGE);
    }
    match write(args) {
        Ok(()) => ExitCode::SUCCESS,
        // The reader closed the pipe.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            let file = args.output.as_ref().map_or("standard output".into(), |path| path.display().to_string());
            say_line!("rarog generate: cannot write {file}: {error}");
            ExitCode::from(exit::USAGE)
        }
    }
}

fn write(args: &GenerateArgs) -> io::Result<()> {
    let out: Box<dyn Write> = match &args.output {
        Some(path) => Box::new(File::create(path)?),
        None => Box::new(io::stdout()),
    };
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
    let count = usize::try_from(args.count.unwrap_or(DEFAULT_COUNT)).unwrap_or(usize::MAX);
    let set = match args.set {
        Set::Readings => return readings(args, &mut out).and_then(|()| out.flush()),
        Set::Sensors => DataSet::Sensors,
        Set::Ticks => DataSet::Ticks,
        Set::Auth => DataSet::Auth,
        Set::Clicks => DataSet::Clicks,
        Set::Orders => DataSet::Orders,
    };
    SetLines::generate(set, count, args.seed).write(&mut out)?;
    out.flush()
}

fn readings(args: &GenerateArgs, out: &mut impl Write) -> io::Result<()> {
    let rate = args.rate.unwrap_or(0.0);
    // With a rate and no count, the output is unbounded.
    let count = args.count.or((rate <= 0.0).then_some(DEFAULT_COUNT));
    let config = GeneratorConfig {
        rate,
        count,
        keys: args.keys.unwrap_or(GeneratorConfig::default().keys),
        seed: args.seed.unwrap_or(0),
        interval: None,
    };
    let mut generator = Generator::starting_at(config, 0);
    while let Some(readings) = generator.next_chunk() {
        out.write_all(&readings.bytes)?;
        if rate > 0.0 {
            out.flush()?;
        }
    }
    Ok(())
}
