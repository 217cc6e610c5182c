//! The output of a demo, and its pauses.

use std::io::{self, BufRead, IsTerminal, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::nodes::DemoNode;
use crate::failure::{EXIT_FAILURE, Failure};

/// Prints on stdout, in colour if it is a terminal.
pub(super) struct Console {
    colour: bool,
    /// If the demo waits for the user, the number of lines that were entered. Closed once no more can follow.
    entered: Option<Arc<Semaphore>>,
}

impl Console {
    /// Creates the output. With `step`, the demo waits for the user at each [`Console::pause`].
    pub(super) fn new(step: bool) -> Console {
        let wanted = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let entered = step.then(|| lines_of(|| io::stdin().lock()));
        Console { colour: wanted && io::stdout().is_terminal(), entered }
    }

    /// Prints a line.
    ///
    /// # Errors
    /// When stdout is closed.
    pub(super) fn line(&self, text: &str) -> Result<(), Failure> {
        let mut stdout = io::stdout().lock();
        let written = writeln!(stdout, "{text}").and_then(|()| stdout.flush());
        written.map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::silent(EXIT_FAILURE),
            _ => Failure::general(format!("cannot write to stdout: {error}")),
        })
    }

    /// Prints where the dashboards of the servers are, if the user gets time to look at them.
    pub(super) fn dashboards(&self, nodes: &[DemoNode]) -> Result<(), Failure> {
        if self.entered.is_none() {
            return Ok(());
        }
        self.line("\nEach server has a dashboard, which shows all of them:\n")?;
        nodes.iter().try_for_each(|node| self.line(&format!("   {}  http://{}", node.name, node.address)))
    }

    /// Waits until the user presses Enter, if the demo is to wait. The servers keep running meanwhile.
    pub(super) async fn pause(&self) -> Result<(), Failure> {
        let Some(entered) = &self.entered else { return Ok(()) };
        // Ignore lines that were entered while the demo did not wait.
        entered.forget_permits(usize::MAX);
        self.line("\nPress Enter to continue.")?;
        if let Ok(line) = entered.acquire().await {
            line.forget();
        }
        Ok(())
    }

    /// Prints the title of a section.
    pub(super) fn title(&self, text: &str) -> Result<(), Failure> {
        self.line("")?;
        self.line(&self.styled("1", text))?;
        self.line("")
    }

    /// Prints the last line of a successful demo.
    pub(super) fn good(&self, text: &str) -> Result<(), Failure> {
        self.line("")?;
        self.line(&self.styled("32", text))
    }

    fn styled(&self, code: &str, text: &str) -> String {
        if self.colour { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

/// Counts the lines of an input. A thread reads them, because the demo must continue while nothing is
/// entered.
fn lines_of<R: BufRead>(input: impl FnOnce() -> R + Send + 'static) -> Arc<Semaphore> {
    let entered = Arc::new(Semaphore::new(0));
    let lines = Arc::clone(&entered);
    // The process ends without waiting for this thread.
    let reading = thread::Builder::new().spawn(move || {
        for _ in input().split(b'\n').map_while(Result::ok) {
            lines.add_permits(1);
        }
        lines.close();
    });
    if reading.is_err() {
        entered.close(); // as at the end of the input
    }
    entered
}

/// Creates the failure for something that was expected but not observed.
pub(super) fn not_observed(what: impl std::fmt::Display) -> Failure {
    Failure::general(format!("not observed: {what}"))
}

/// Formats a duration in milliseconds.
pub(super) fn ms(time: Duration) -> String {
    let ms = time.as_secs_f64() * 1000.0;
    if ms < 10.0 { format!("{ms:.1} ms") } else { format!("{ms:.0} ms") }
}

/// Formats the median, minimum and maximum.
pub(super) fn latency_summary(times: &[Duration]) -> String {
    let mut times = times.to_vec();
    times.sort_unstable();
    let (Some(least), Some(max)) = (times.first(), times.last()) else { return "none".to_owned() };
    let middle = times.len() / 2;
    let median = if times.len() % 2 == 1 { times[middle] } else { (times[middle - 1] + times[middle]) / 2 };
    format!("median {}, min {}, max {}", ms(median), ms(*least), ms(*max))
}

/// Joins names as in `a, b and c`.
pub(super) fn listed(names: &[&str]) -> String {
    match names {
        [] => "nobody".to_owned(),
        [only] => (*only).to_owned(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn it_waits_for_a_line_at_each_pause() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut keyboard = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let terminal = io::BufReader::new(listener.accept().unwrap().0);
        let console = Console { colour: false, entered: Some(lines_of(|| terminal)) };
        for _ in 0..2 {
            let mut pause = Box::pin(console.pause());
            let is_early = timeout(Duration::from_millis(50), &mut pause).await.is_ok();
            assert!(!is_early, "nothing was entered");
            keyboard.write_all(b"\n").unwrap();
            pause.await.unwrap();
        }
        drop(keyboard);
        console.pause().await.unwrap();
        Console { colour: false, entered: None }.pause().await.unwrap();
    }

    #[test]
    fn spreads() {
        let times =
            |ms: &[u64]| latency_summary(&ms.iter().map(|ms| Duration::from_millis(*ms)).collect::<Vec<_>>());
        assert_eq!(times(&[30, 10, 20]), "median 20 ms, min 10 ms, max 30 ms");
        assert_eq!(times(&[30, 10]), "median 20 ms, min 10 ms, max 30 ms");
        assert_eq!(times(&[5]), "median 5.0 ms, min 5.0 ms, max 5.0 ms");
        assert_eq!(times(&[]), "none");
    }

    #[test]
    fn lists() {
        assert_eq!(listed(&["a"]), "a");
        assert_eq!(listed(&["a", "b"]), "a and b");
        assert_eq!(listed(&["a", "b", "c"]), "a, b and c");
    }
}
