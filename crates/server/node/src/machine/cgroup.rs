//! Finds the memory limit of this process's cgroup, in version 1 or 2.

use std::path::Path;

/// The lowest limit of the cgroup and its ancestors. `read` returns the text of a file.
pub(super) fn memory_limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<usize> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let mut limits = Vec::new();
    for mount in mounts.lines().filter_map(Mount::parse) {
        let own = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers
                .split(',')
                .any(|name| name == mount.controller)
                .then_some(Path::new(path))
        });
        // A container may see only its own cgroup, mounted under a different name.
        let below = own.and_then(|own| own.strip_prefix(mount.root).ok());
        for group in below.unwrap_or(Path::new("")).ancestors() {
            let text = |file| read(&mount.point.join(group).join(file)).unwrap_or_default();
            for file in ["memory.max", "memory.high", "memory.limit_in_bytes"] {
                limits.extend(text(file).trim().parse::<usize>());
            }
            // Version 1 also reports the limits of ancestors outside the mount.
            let statistics = text("memory.stat");
            let inherited = statistics
                .lines()
                .find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
            limits.extend(inherited.and_then(|bytes| bytes.parse::<usize>().ok()));
        }
    }
    limits.into_iter().min()
}

/// A mounted hierarchy that can limit memory.
struct Mount<'a> {
    /// The hierarchy's name in `/proc/self/cgroup`, which is empty in version 2.
    controller: &'static str,
    /// The cgroup that appears at the mount point.
    root: &'a Path,
    point: &'a Path,
}

impl Mount<'_> {
    fn parse(line: &str) -> Option<Mount<'_>> {
        let (place, system) = line.split_once(" - ")?;
        let controller = match system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => "",
            ["cgroup", _, options] if options.split(',').any(|option| option == "memory") => "memory",
            _ => return None,
        };
        let mut paths = place.split(' ').skip(3).map(Path::new);
        Some(Mount {
            controller,
            root: paths.next()?,
            point: paths.next()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<usize> {
        let all = [
            files,
            &[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)],
        ]
        .concat();
        memory_limit(&|path| Some(all.iter().find(|(name, _)| Path::new(name) == path)?.1.to_owned()))
    }

    #[test]
    fn version_2_takes_the_lowest_limit_of_all_ancestors() {
        let mount = "30 25 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw";
        let files = [
            ("/cg/pod/memory.max", "700\n"),
            ("/cg/pod/a/memory.max", "max\n"),
            ("/cg/pod/b/memory.high", "500\n"),
        ];
        let found = ["0::/pod/a", "0::/pod/b", "0::/", "nonsense"].map(|groups| limit(groups, mount, &files));
        assert_eq!(found, [Some(700), Some(500), None, None]);
        assert_eq!(limit("0::/", mount, &[("/cg/memory.max", "300\n")]), Some(300));
    }

    #[test]
    fn version_1_works_in_a_container_that_sees_only_its_own_cgroup() {
        let groups = "5:cpu:/other\n4:blkio,memory:/docker/1/node";
        let mounts = "37 36 0:33 / /cpu rw - cgroup cgroup rw,cpu\n\
                      40 36 0:36 /docker/1 /cg rw - cgroup cgroup rw,blkio,memory";
        let files = [
            ("/cg/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/cg/node/memory.limit_in_bytes", "900\n"),
            ("/cg/memory.stat", "rss 1\nhierarchical_memory_limit 800\n"),
        ];
        assert_eq!(limit(groups, mounts, &files[..2]), Some(900));
        assert_eq!(limit(groups, mounts, &files), Some(800));
    }
}
