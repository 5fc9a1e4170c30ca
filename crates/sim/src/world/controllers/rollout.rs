//! Replica arithmetic for a Deployment's rolling update, following upstream's
//! `pkg/controller/deployment/rolling.go`.

use serde_json::Value;

use crate::world::read::resolve_int_or_percent;

/// How far a rolling update may go above or below the desired replica count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RolloutLimits {
    /// `maxSurge` as a pod count, rounded up.
    pub surge: i64,
    /// `maxUnavailable` as a pod count, rounded down. Set to 1 if both limits would be 0.
    pub unavailable: i64,
}

/// The replica counts of a ReplicaSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// The value of `spec.replicas`.
    pub desired: i64,
    /// The value of `status.availableReplicas`.
    pub available: i64,
}

/// Resolves `maxSurge` and `maxUnavailable` like upstream's `ResolveFenceposts`. Both default to 25%.
pub fn resolve_limits(strategy: &Value, replicas: i64) -> RolloutLimits {
    let default = Value::from("25%");
    let rolling = &strategy["rollingUpdate"];
    let limit = |field: &str| if rolling[field].is_null() { &default } else { &rolling[field] };
    let surge = resolve_int_or_percent(limit("maxSurge"), replicas, true).unwrap_or(1);
    let unavailable = resolve_int_or_percent(limit("maxUnavailable"), replicas, false).unwrap_or(0);
    let is_stuck = surge == 0 && unavailable == 0;
    RolloutLimits { surge, unavailable: if is_stuck { 1 } else { unavailable.min(replicas.max(1)) } }
}

/// Returns the size to scale the new ReplicaSet to. `total` is the sum of the desired replicas of all
/// ReplicaSets.
pub fn scale_up_target(replicas: i64, limits: RolloutLimits, new: &ReplicaCounts, total: i64) -> i64 {
    if new.desired >= replicas {
        return replicas;
    }
    let max_total = replicas + limits.surge;
    if total >= max_total {
        return new.desired;
    }
    new.desired + (max_total - total).min(replicas - new.desired)
}

/// Returns the size to scale each old ReplicaSet to. Removes unavailable pods first, then as many available
/// pods as `maxUnavailable` allows.
pub fn scale_down_targets(
    replicas: i64,
    limits: RolloutLimits,
    new: &ReplicaCounts,
    old: &[ReplicaCounts],
) -> Vec<i64> {
    let mut targets: Vec<i64> = old.iter().map(|set| set.desired).collect();
    let total: i64 = new.desired + targets.iter().sum::<i64>();
    let min_available = replicas - limits.unavailable;
    let mut removable = total - min_available - (new.desired - new.available).max(0);
    if removable <= 0 {
        return targets;
    }

    for (target, set) in targets.iter_mut().zip(old) {
        let unhealthy = (*target - set.available).clamp(0, removable);
        *target -= unhealthy;
        removable -= unhealthy;
    }

    let available: i64 = new.available + old.iter().map(|set| set.available).sum::<i64>();
    let mut removable = available - min_available;
    for target in &mut targets {
        let removed = (*target).min(removable).max(0);
        *target -= removed;
        removable -= removed;
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn resolves_surge_and_unavailable_limits() {
        for (strategy, replicas, surge, unavailable) in [
            (json!({}), 4, 1, 1),
            (json!({}), 1, 1, 0),
            (json!({}), 10, 3, 2),
            (json!({ "rollingUpdate": { "maxSurge": 0, "maxUnavailable": "10%" } }), 3, 0, 1),
            (json!({ "rollingUpdate": { "maxSurge": 2, "maxUnavailable": 0 } }), 3, 2, 0),
        ] {
            assert_eq!(
                resolve_limits(&strategy, replicas),
                RolloutLimits { surge, unavailable },
                "{strategy} of {replicas}"
            );
        }
    }

    #[test]
    fn scales_up_within_max_surge() {
        let limits = RolloutLimits { surge: 1, unavailable: 0 };
        assert_eq!(scale_up_target(3, limits, &ReplicaCounts { desired: 0, available: 0 }, 3), 1);
        assert_eq!(scale_up_target(3, limits, &ReplicaCounts { desired: 1, available: 0 }, 4), 1);
        assert_eq!(scale_up_target(3, limits, &ReplicaCounts { desired: 3, available: 3 }, 3), 3);
    }

    #[test]
    fn scales_down_only_replaced_or_unavailable_pods() {
        let limits = RolloutLimits { surge: 1, unavailable: 0 };
        let old = [ReplicaCounts { desired: 3, available: 3 }];
        assert_eq!(scale_down_targets(3, limits, &ReplicaCounts { desired: 1, available: 0 }, &old), [3]);
        assert_eq!(scale_down_targets(3, limits, &ReplicaCounts { desired: 1, available: 1 }, &old), [2]);
        let broken = [ReplicaCounts { desired: 3, available: 1 }];
        let generous = RolloutLimits { surge: 0, unavailable: 2 };
        assert_eq!(
            scale_down_targets(3, generous, &ReplicaCounts { desired: 0, available: 0 }, &broken),
            [1]
        );
    }
}
