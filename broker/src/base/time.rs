//! The wall clock, and the ticks of periodic tasks.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

pub(crate) use raftmq_raft::now_ms;
use tokio::time::Instant;

/// Folder of the time zones' files, unless `TZDIR` names another one.
const ZONES: &str = "/usr/share/zoneinfo";

/// Sleeps until the next multiple of `period` since the process started. Periodic tasks of all
/// members thus share their wake-ups, which are most of what an idle broker costs.
pub(crate) async fn next_tick(period: Duration) {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let ticks = START.elapsed().as_nanos() / period.as_nanos() + 1;
    let since_start = Duration::from_nanos((ticks * period.as_nanos()) as u64);
    tokio::time::sleep_until(*START + since_start).await;
}

/// Hour of the day in the machine's time zone, 0 to 23; that of UTC when the system does not tell.
pub(crate) fn local_hour(now_ms: i64) -> u8 {
    let time: libc::time_t = now_ms.div_euclid(1000);
    // SAFETY: an all-zero `tm` is a valid value of the C struct: integers and a nullable pointer.
    let mut parts: libc::tm = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are to live locals of the right types; only the second is written to.
    let known = unsafe { !libc::localtime_r(&raw const time, &raw mut parts).is_null() };
    let utc = time.div_euclid(3600).rem_euclid(24);
    let hour = if known { i64::from(parts.tm_hour) } else { utc };
    u8::try_from(hour).unwrap_or(0)
}

/// What is wrong with `TZ`: the C library takes a zone that it does not find for UTC, and says nothing. Slim images have no zones.
pub(crate) fn unknown_zone() -> Option<String> {
    let zone = std::env::var("TZ").ok()?;
    let folder = std::env::var_os("TZDIR").map_or_else(|| PathBuf::from(ZONES), PathBuf::from);
    let file = missing_zone(&zone, &folder)?;
    Some(format!(
        "TZ = '{zone}', but {} is missing, so hours are those of UTC, deleteWhen's too: install tzdata, or write the offset, as in \
         TZ=CST-8",
        file.display()
    ))
}

/// The file of a zone that is not there. Rules such as `CST-8` or `<+08>-8` need none.
fn missing_zone(zone: &str, folder: &Path) -> Option<PathBuf> {
    let name = zone.strip_prefix(':').unwrap_or(zone);
    let is_rule = name.starts_with('<')
        || name
            .trim_start_matches(|c: char| c.is_ascii_alphabetic())
            .starts_with(|c: char| matches!(c, '+' | '-') || c.is_ascii_digit())
        || (!name.contains('/') && name.ends_with(|c: char| c.is_ascii_digit()));
    let file = folder.join(name);
    (!name.is_empty() && name != "UTC" && !is_rule && !file.exists()).then_some(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_without_its_file_is_found() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("Asia")).unwrap();
        std::fs::write(folder.path().join("Asia/Tokyo"), b"TZif2").unwrap();
        let missing = |zone| missing_zone(zone, folder.path()).is_some();
        for zone in ["Asia/Shanghai", ":Asia/Shanghai", "Etc/GMT-8", "PRC"] {
            assert!(missing(zone), "{zone}");
        }
        for zone in [
            "Asia/Tokyo",
            "CST-8",
            "CST+8",
            "EST5EDT4",
            "EST5EDT",
            "<+08>-8",
            "UTC",
            "UTC0",
            "",
        ] {
            assert!(!missing(zone), "{zone}");
        }
    }
}
