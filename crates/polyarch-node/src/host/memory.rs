//! The memory that this process uses and may use.

use std::fs;
use std::path::Path;

#[cfg(target_os = "macos")]
use super::macos;

/// The memory limits of a control group in cgroup v2 and v1: the controller, the file, and the start of the line.
const CGROUP_LIMITS: [(&str, &str, &str); 4] = [
    ("", "memory.max", ""),
    ("", "memory.high", ""),
    ("memory", "memory.limit_in_bytes", ""),
    // Only this line shows the limit of an ancestor that is outside the container's mount.
    ("memory", "memory.stat", "hierarchical_memory_limit "),
];

/// A measurement, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemoryUse {
    /// The process's anonymous memory, resident or swapped out.
    pub(crate) used_bytes: u64,
    /// What `used_bytes` can grow to: the lowest of the control groups' limits and of what the machine has left.
    pub(crate) limit_bytes: u64,
}

impl MemoryUse {
    /// `None` on other systems than Linux and macOS.
    pub(crate) fn measure() -> Option<Self> {
        // macOS reports no available memory: it compresses and swaps until the disk is full.
        #[cfg(target_os = "macos")]
        if let Some(usage) = macos::usage() {
            return Some(Self { used_bytes: usage.ri_phys_footprint, limit_bytes: machine_bytes()? });
        }
        Self::read(&|path| fs::read_to_string(path).ok())
    }

    fn read(file: &impl Fn(&Path) -> Option<String>) -> Option<Self> {
        let status = file(Path::new("/proc/self/status"))?;
        // Sandboxes and old kernels report only the total, which includes mapped files.
        let resident_bytes = field_bytes(&status, "RssAnon:").or_else(|| field_bytes(&status, "VmRSS:"))?;
        let used_bytes = resident_bytes + field_bytes(&status, "VmSwap:").unwrap_or(0);
        let machine = file(Path::new("/proc/meminfo")).unwrap_or_default();
        let reachable = field_bytes(&machine, "MemAvailable:").map(|available| used_bytes + available);
        let limits = reachable.or_else(|| field_bytes(&machine, "MemTotal:")).into_iter().chain(cgroup_limit(file));
        Some(Self { used_bytes, limit_bytes: limits.min().unwrap_or(u64::MAX) })
    }
}

/// The most memory that the process has had resident, including the pages of its binary.
pub(crate) fn peak_bytes() -> Option<u64> {
    #[cfg(target_os = "macos")]
    if let Some(usage) = macos::usage() {
        return Some(usage.ri_lifetime_max_phys_footprint);
    }
    field_bytes(&fs::read_to_string("/proc/self/status").ok()?, "VmHWM:")
}

/// The memory of the machine.
pub(crate) fn machine_bytes() -> Option<u64> {
    #[cfg(target_os = "macos")]
    if let Some(bytes) = macos::machine_bytes() {
        return Some(bytes);
    }
    field_bytes(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

/// The memory of the machine or of the container, whichever is less. Other programs do not affect it.
pub(crate) fn host_bytes() -> Option<u64> {
    machine_bytes().into_iter().chain(cgroup_limit(&|path| fs::read_to_string(path).ok())).min()
}

/// The lowest limit of the process's control group and its ancestors.
fn cgroup_limit(file: &impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = file(Path::new("/proc/self/cgroup"))?;
    let limit = |&(controller, name, label): &(&str, &str, &str)| {
        let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (_, group) = lines.find(|(controllers, _)| controllers.split(',').any(|it| it == controller))?;
        let root = Path::new("/sys/fs/cgroup").join(controller);
        let of = |group: &Path| {
            let text = file(&root.join(group).join(name))?;
            text.lines().find_map(|line| line.strip_prefix(label))?.trim().parse::<u64>().ok()
        };
        Path::new(group.trim_start_matches('/')).ancestors().filter_map(of).min()
    };
    CGROUP_LIMITS.iter().filter_map(limit).min()
}

/// The value of a line such as `VmSwap:  12 kB`.
fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_mib(files: &[(&str, &str)]) -> u64 {
        let machine = [
            ("/proc/self/status", "Name:\tpolyarch\nRssAnon:\t  1024 kB\nVmSwap:\t  1024 kB\n"),
            ("/proc/meminfo", "MemTotal:  999999 kB\nMemAvailable:  102400 kB\n"),
        ];
        let file = |path: &Path| {
            let found = files.iter().chain(&machine).find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        };
        let measured = MemoryUse::read(&file).unwrap();
        assert_eq!(measured.used_bytes, 2 << 20);
        measured.limit_bytes >> 20
    }

    #[test]
    fn this_host_reports_its_memory() {
        let touched = std::hint::black_box(vec![1_u8; 8 << 20]);
        for bytes in [MemoryUse::measure().unwrap().used_bytes, peak_bytes().unwrap()] {
            assert!((touched.len() as u64 / 2..machine_bytes().unwrap()).contains(&bytes), "{bytes}");
        }
    }

    #[test]
    fn the_lowest_limit_of_the_machine_and_the_control_groups_counts() {
        assert_eq!(limit_mib(&[]), 102);
        let unit = [
            ("/proc/self/cgroup", "0::/system.slice/polyarch.service\n"),
            ("/sys/fs/cgroup/system.slice/polyarch.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "8388608\n"),
        ];
        assert_eq!((limit_mib(&unit[..2]), limit_mib(&unit)), (102, 8));
        let container = [
            ("/proc/self/cgroup", "5:cpu,cpuacct:/box\n4:memory:/box\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "4194304\n"),
        ];
        assert_eq!(limit_mib(&container), 4);
        let task = ("/sys/fs/cgroup/memory/memory.stat", "cache 0\nhierarchical_memory_limit 3145728\n");
        assert_eq!(limit_mib(&[container[0], container[1], task]), 3);
    }

    #[test]
    fn a_host_that_reports_only_totals_has_a_limit() {
        let status = ("/proc/self/status", "VmRSS:\t2048 kB\n");
        assert_eq!(limit_mib(&[status]), 102);
        assert_eq!(limit_mib(&[status, ("/proc/meminfo", "MemTotal: 8192 kB\n")]), 8);
    }
}
