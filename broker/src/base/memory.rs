//! How much memory the process may use.

use std::path::Path;

/// Assumed when the system does not tell.
const FALLBACK_BYTES: u64 = 4 << 30;

/// The host's memory or, as in the JVM, the limit of the container if that is lower.
pub(crate) fn total_bytes() -> u64 {
    total_of(|path| std::fs::read_to_string(path).ok())
}

fn total_of(read: impl Fn(&Path) -> Option<String>) -> u64 {
    let info = read(Path::new("/proc/meminfo")).unwrap_or_default();
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = total.and_then(|text| text.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    let mut bytes = kib.map_or(FALLBACK_BYTES, |kib| kib.saturating_mul(1024));
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    for line in groups.lines() {
        let fields: Vec<&str> = line.splitn(3, ':').collect();
        let (mount, file, group) = match fields[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        // The limits of parent groups apply too. And a container without a cgroup namespace sees
        // the host's path here, while its own group is at the top of the mount.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit = read(&Path::new(mount).join(group).join(file));
            let limit = limit.and_then(|text| text.trim().parse().ok());
            bytes = bytes.min(limit.unwrap_or(u64::MAX));
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_counts() {
        let (v1, v2) = ("5:cpu:/x\n4:memory:/docker/c\n0::/\n", "0::/pod/c\n");
        let v1_top = "memory/memory.limit_in_bytes";
        for (groups, file, limit, expected) in [
            ("", "memory.max", "5", 8192),
            ("0::/\n", "memory.max", "5\n", 5),
            (v2, "pod/c/memory.max", "max\n", 8192),
            (v2, "pod/c/memory.max", "6\n", 6),
            (v2, "pod/memory.max", "7\n", 7),
            (v2, "other/memory.max", "7\n", 8192),
            (v1, v1_top, "9\n", 9),
            (v1, v1_top, "9223372036854771712\n", 8192),
        ] {
            let read = |path: &Path| match path.to_str()? {
                "/proc/meminfo" => Some("MemTotal:   8 kB\n".to_owned()),
                "/proc/self/cgroup" => Some(groups.to_owned()),
                _ => (path == Path::new("/sys/fs/cgroup").join(file)).then(|| limit.to_owned()),
            };
            assert_eq!(total_of(read), expected, "{file} = {limit}");
        }
    }
}
