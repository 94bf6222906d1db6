//! `courant serve`: runs the broker until a signal stops it.
//!
//! Once the broker is ready, stdout shows one line per listener and a command to try next.
//! Everything else is logged to stderr.

use std::ffi::OsString;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use courant::{Broker, Opened};
use sd_notify::NotifyState;
use tokio::io::AsyncWriteExt;
use tokio::time::MissedTickBehavior;

use crate::config::{Environment, Flags, Sources};
use crate::serve::assemble::{Addresses, Assembly};
use crate::serve::descriptors;
use crate::serve::log::Log;
use crate::serve::reload::Reload;
use crate::serve::signals::{Hangups, Signals};
use crate::serve::tls_files::{self, TlsFiles};
use crate::shell;

const HELP: &str = "\
A flag overrides the environment, which overrides the file (docs/reference/config.md).
SIGHUP reads them again.

On SIGTERM or SIGINT the broker hands out no more messages, lets consumers settle
what they hold, closes the log and ends: within 10 seconds, unless you give them
longer with --drain. A second signal ends the wait for consumers.

Exit codes:
  0  ended by a signal
  1  could not start, could not write the data folder any more, or could not
     close it cleanly; the reason is on stderr
  2  wrong usage";

/// Run a broker
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Serve {
    #[command(flatten)]
    flags: Flags,

    /// End when stdin does: for a broker that must not outlive the program that started it
    #[arg(long, hide = true)]
    until_stdin_ends: bool,
}

impl Serve {
    /// Serves until a signal comes.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let sources = Sources { flags: self.flags, environment: Environment::read() };
        let config = sources.load().context("invalid configuration")?;
        let tls_files = TlsFiles::read(&config.settings);
        let prepared = config.prepare().context("invalid configuration")?;
        let mut settings = config.settings.clone();
        let no_color = sources.environment.get("NO_COLOR").map(OsString::as_os_str);
        let log = Log::start(settings.log_level, settings.log_format, no_color)?;
        settings.native_connections_max =
            descriptors::for_connections(settings.native_connections_max);
        let (mut signals, mut hangups) = (Signals::listen()?, Hangups::listen()?);
        for (unknown, meant) in sources.environment.likely_typos() {
            tracing::warn!("unknown variable {unknown}; did you mean {meant}?");
        }
        let assembly = tokio::select! {
            started = Assembly::start(&settings, prepared) => started?,
            () = signals.wait() => return Ok(()),
        };
        report(&settings.data, assembly.broker().opened());
        // Without systemd nobody listens.
        let _ = sd_notify::notify(&[NotifyState::Ready]);
        let mut reload = Reload::new(sources, config, log, tls_files);
        let mut tls_checks = tokio::time::interval(tls_files::CHECK_EVERY);
        tls_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut announced = pin!(announce(assembly.addresses()));
        let mut owner = pin!(owner_gone(self.until_stdin_ends));
        let is_failed = loop {
            tokio::select! {
                () = signals.wait() => break false,
                () = &mut owner => break false,
                () = assembly.broker().failed() => break true,
                () = &mut announced => {}
                () = hangups.wait() => reload.run(&assembly),
                _ = tls_checks.tick() => reload.check_tls_files(&assembly),
            }
        };
        tracing::info!("closing");
        let _ = sd_notify::notify(&[NotifyState::Stopping]);
        let stopping = Instant::now();
        if !is_failed {
            tokio::select! {
                () = drain(assembly.broker(), settings.drain) => {}
                () = signals.wait() => {}
            }
        }
        assembly.stop(stopping.elapsed()).await.context("could not end cleanly")?;
        anyhow::ensure!(!is_failed, "the log failed");
        tracing::info!("closed");
        Ok(())
    }
}

/// Waits for consumers to settle what they hold, at most so long.
async fn drain(broker: &Broker, patience: Duration) {
    // systemd would kill a broker whose drain is longer than its unit allows.
    let needed_us = (patience + Duration::from_secs(10)).as_micros();
    let needed_us = u32::try_from(needed_us).unwrap_or(u32::MAX);
    let _ = sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(needed_us)]);
    let count = broker.finish_deliveries(patience).await;
    if count > 0 {
        tracing::warn!(count, "messages were not settled within `drain`: they go back");
    }
}

/// Waits until stdin has ended; for ever, if that means nothing.
async fn owner_gone(is_owned: bool) {
    if !is_owned {
        return std::future::pending().await;
    }
    let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
}

/// Logs what the folder held, and what it did not hold any more.
fn report(data: &Path, opened: &Opened) {
    let Opened { records, messages, ready, has_snapshot, ms, term, log } = opened;
    let data = data.display();
    tracing::info!(%data, has_snapshot, records, messages, ready, term, ms, "opened");
    let Some(log) = log else {
        return;
    };
    if !log.clean {
        tracing::warn!("the last run was cut short; all that it confirmed is here");
    }
    if let Some(torn) = &log.torn {
        let (file, offset, bytes) = (&torn.file, torn.offset, torn.bytes);
        tracing::warn!(file, offset, bytes, "dropped an unfinished, unconfirmed end of the log");
    }
    for body in &log.rotten_bodies {
        tracing::error!(?body, "a message is damaged");
    }
    if log.rotten_bodies_count > 0 {
        tracing::error!(count = log.rotten_bodies_count, "damaged messages in the log");
    }
}

/// Never ends: nobody reading stdout is no reason not to serve, nor not to end.
async fn announce(addresses: Addresses) {
    let mut stdout = tokio::io::stdout();
    if stdout.write_all(announcement(addresses).as_bytes()).await.is_ok() {
        let _ = stdout.flush().await;
    }
    std::future::pending::<()>().await;
}

fn announcement(Addresses { native, amqp, mqtt, http }: Addresses) -> String {
    let address = native.to_string();
    let option = if address == crate::cli::endpoint::ADDRESS_DEFAULT {
        String::new()
    } else {
        format!(" --addr {}", shell::word(&address))
    };
    let http = http.map(|http| format!("http door ready on {http}: see http://{http}/docs\n"));
    let http = http.unwrap_or_default();
    let amqp = amqp.map(|amqp| format!("amqp door ready on {amqp}\n")).unwrap_or_default();
    let mqtt = mqtt.map(|mqtt| format!("mqtt door ready on {mqtt}\n")).unwrap_or_default();
    format!(
        "native door ready on {native} (text)\n{amqp}{mqtt}{http}\
         try: courant pub queue:hello \"first message\" --declare{option}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_to_type_next_reaches_the_door() {
        for (native, typed) in [
            ("127.0.0.1:7530", "--declare\n"),
            ("127.0.0.1:4000", "--declare --addr 127.0.0.1:4000\n"),
            ("[::1]:7530", "--declare --addr '[::1]:7530'\n"),
        ] {
            let native_address = native.parse().unwrap();
            let (amqp, mqtt, http) = (None, None, None);
            let text = announcement(Addresses { native: native_address, amqp, mqtt, http });
            assert!(text.starts_with(&format!("native door ready on {native} (text)\n")), "{text}");
            assert!(text.ends_with(typed), "{text}");
        }
    }
}
