//! Shortens the zones and versions in a column. The detail pane has them in full.

use std::collections::BTreeMap;

/// A zone of this length is left as it is.
const SHORT_ZONE: usize = 6;

/// Drops the region that all zones share: `eu-west-1a` becomes `1a`.
pub(super) fn zones(zones: &mut [&mut String]) {
    let region = |zone: &str| zone.rfind('-').map(|dash| zone[..=dash].to_owned());
    let Some(shared) = zones.first().and_then(|zone| region(zone)) else { return };

    let is_long = zones.iter().any(|zone| zone.len() > SHORT_ZONE);
    if is_long && zones.iter().all(|zone| region(zone).as_ref() == Some(&shared)) {
        for zone in zones {
            zone.replace_range(..shared.len(), "");
        }
    }
}

/// Drops the vendor's build, as in `v1.34.2-eks-7f9249a`, unless two versions differ only in that.
pub(super) fn versions(versions: &mut [&mut String]) {
    let mut builds: BTreeMap<&str, &str> = BTreeMap::new();
    for version in versions.iter() {
        let (release, build) = version.split_at(release_length(version));
        if *builds.entry(release).or_insert(build) != build {
            return;
        }
    }

    for version in versions {
        let length = release_length(version);
        version.truncate(length);
    }
}

fn release_length(version: &str) -> usize {
    let is_prerelease = ["-alpha", "-beta", "-rc"].iter().any(|word| version.contains(word));
    match version.find(['-', '+']) {
        Some(end) if !is_prerelease => end,
        _ => version.len(),
    }
}

#[cfg(test)]
mod tests {
    fn apply(shorten: fn(&mut [&mut String]), values: &str) -> String {
        let mut values: Vec<String> = values.split(' ').map(str::to_owned).collect();
        shorten(&mut values.iter_mut().collect::<Vec<_>>());
        values.join(" ")
    }

    #[test]
    fn zones_lose_only_a_shared_region() {
        assert_eq!(apply(super::zones, "eu-west-1a eu-west-1b"), "1a 1b");
        assert_eq!(apply(super::zones, "europe-west4-a europe-west4-c"), "a c");
        for kept in
            ["eu-west-1a us-east-1b", "westeurope-1 0", "us-west-2a us-west-2-lax-1a", "zone-a zone-b"]
        {
            assert_eq!(apply(super::zones, kept), kept);
        }
    }

    #[test]
    fn versions_keep_a_build_that_distinguishes_them() {
        assert_eq!(apply(super::versions, "v1.33.5-eks-113cf36 v1.34.2-eks-7f9249a"), "v1.33.5 v1.34.2");
        for kept in ["v1.35.8-gke.100 v1.35.8-gke.200", "v1.33.1+k3s1 v1.33.1", "v1.36.0-rc.1"] {
            assert_eq!(apply(super::versions, kept), kept);
        }
    }
}
