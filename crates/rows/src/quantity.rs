//! Parses resource quantities as defined in `apimachinery/pkg/api/resource`.

use pitstop_domain::cluster::scheduling::ResourceAmounts;
use serde_json::Value;
use std::collections::BTreeMap;

/// A resource list, such as `requests` or `allocatable`.
pub(crate) type Quantities = BTreeMap<String, Value>;

/// Parses a quantity into thousandths. Returns `None` if it is invalid or does not fit.
pub(crate) fn parse_milli(value: &Value) -> Option<u64> {
    u64::try_from(parse_exact_milli(value)?).ok()
}

/// Parses a quantity such as `100m`, `1.5`, `128974848`, `129M`, `123Mi` or `1e3` into thousandths, rounding
/// up. Returns `None` if it is invalid or out of range.
pub fn parse_exact_milli(value: &Value) -> Option<u128> {
    if let Some(number) = value.as_u64() {
        return Some(u128::from(number) * 1000);
    }

    let number = value.as_f64().map(|number| number.to_string());
    let text = number.as_deref().or_else(|| value.as_str())?.trim();
    let digits = text.find(|ch: char| !ch.is_ascii_digit() && ch != '.').unwrap_or(text.len());
    let (mantissa, suffix) = text.split_at(digits);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if whole.len() + fraction.len() == 0 || whole.len() + fraction.len() > 24 {
        return None;
    }

    let mut digit_chars = whole.chars().chain(fraction.chars());
    let number = digit_chars.try_fold(0, |sum, digit| Some(sum * 10 + u128::from(digit.to_digit(10)?)))?;
    let (factor, divisor) = parse_suffix(suffix)?;
    let scaled = number.checked_mul(1000)?.checked_mul(factor)?;
    let divisor = divisor.checked_mul(10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?)?;
    Some(scaled.div_ceil(divisor))
}

/// Returns the multiplier and divisor for a quantity suffix.
fn parse_suffix(suffix: &str) -> Option<(u128, u128)> {
    const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    const DECIMAL: [&str; 6] = ["k", "M", "G", "T", "P", "E"];
    const SMALL: [&str; 3] = ["m", "u", "n"];

    let position = |list: &[&str]| list.iter().position(|candidate| *candidate == suffix);
    let power = |base: u128, position: usize| base.checked_pow(u32::try_from(position + 1).ok()?);
    if suffix.is_empty() {
        return Some((1, 1));
    }
    if let Some(position) = position(&BINARY) {
        return Some((power(1024, position)?, 1));
    }

    if let Some(position) = position(&DECIMAL) {
        return Some((power(1000, position)?, 1));
    }
    if let Some(position) = position(&SMALL) {
        return Some((1, power(1000, position)?));
    }

    let exponent: i32 = suffix.strip_prefix(['e', 'E'])?.parse().ok()?;
    let power = 10_u128.checked_pow(exponent.unsigned_abs())?;
    Some(if exponent < 0 { (1, power) } else { (power, 1) })
}

/// Parses a quantity into whole units, capped at the largest value that Kubernetes represents.
fn parse_units(value: &Value) -> u64 {
    let units = parse_exact_milli(value).unwrap_or(0).div_ceil(1000);
    i64::try_from(units).unwrap_or(i64::MAX).unsigned_abs()
}

/// Converts a resource list to amounts, omitting zero values and `pods`, which is a count rather than a
/// request.
pub(crate) fn parse_amounts(list: &Quantities) -> ResourceAmounts {
    let mut amounts = ResourceAmounts::default();
    let mut others = BTreeMap::new();
    for (name, value) in list {
        match name.as_str() {
            "cpu" => amounts.cpu_milli = parse_milli(value).unwrap_or(0),
            "memory" => amounts.memory = parse_units(value),
            "pods" => {}
            name => {
                let count = parse_units(value);
                if count > 0 {
                    others.insert(super::sanitize_owned(name.to_owned()), count);
                }
            }
        }
    }

    amounts.others = (!others.is_empty()).then(|| Box::new(others));
    amounts
}

/// Returns the per-resource maximum of two amounts.
pub(crate) fn max_amounts(left: ResourceAmounts, right: ResourceAmounts) -> ResourceAmounts {
    let mut max = ResourceAmounts {
        cpu_milli: left.cpu_milli.max(right.cpu_milli),
        memory: left.memory.max(right.memory),
        others: left.others,
    };
    for (name, count) in right.others.into_iter().flat_map(|others| *others) {
        let current = max.others.get_or_insert_default().entry(name).or_default();
        *current = (*current).max(count);
    }
    max
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parses_quantity_formats() {
        for (text, thousandths) in [
            (json!("100m"), Some(100)),
            (json!("1"), Some(1000)),
            (json!(2), Some(2000)),
            (json!(0.5), Some(500)),
            (json!("1.5"), Some(1500)),
            (json!("2Ki"), Some(2_048_000)),
            (json!("1.5Gi"), Some(1_610_612_736_000)),
            (json!("129M"), Some(129_000_000_000)),
            (json!("1e3"), Some(1_000_000)),
            (json!("5e-1"), Some(500)),
            (json!("1u"), Some(1)),
            (json!(""), None),
            (json!("much"), None),
            (json!("1Xi"), None),
            (json!("-1"), None),
            (json!("99999999999999999999999999"), None),
            (json!("9e99"), None),
        ] {
            assert_eq!(parse_milli(&text), thousandths, "{text}");
        }
    }

    #[test]
    fn keeps_very_large_amounts() {
        assert_eq!(parse_units(&json!("32Pi")), 32 << 50);
        assert_eq!(parse_units(&json!("100Ei")), u64::MAX / 2);
    }

    #[test]
    fn omits_pod_count_and_zero_amounts() {
        let list: Quantities =
            serde_json::from_value(json!({"cpu": "4", "memory": "1Ki", "pods": "110", "nvidia.com/gpu": "2",
                                          "hugepages-2Mi": "0"}))
            .unwrap();
        let amounts = parse_amounts(&list);
        assert_eq!((amounts.cpu_milli, amounts.memory, amounts.other("nvidia.com/gpu")), (4000, 1024, 2));
        assert_eq!(amounts.others.as_ref().map(|others| others.len()), Some(1));
    }
}
