//! Parses the size parameters after a scenario's name, as in `big:workers=50,pods=2000`.

use super::settings::Size;

/// Splits `NAME:PARAMETERS`. The parameters are empty if there is no colon, or if the colon is part of a
/// path.
pub fn split(reference: &str) -> (&str, &str) {
    match reference.rsplit_once(':') {
        Some((name, parameters)) if parameters.is_empty() || parameters.contains('=') => (name, parameters),
        _ => (reference, ""),
    }
}

/// Applies comma-separated `NAME=NUMBER` parameters to `size`.
pub fn apply(size: &mut Size, parameters: &str) -> Result<(), String> {
    for pair in parameters.split(',').filter(|pair| !pair.trim().is_empty()) {
        let (key, value) = pair.split_once('=').ok_or_else(|| format!("{pair:?} is not NAME=NUMBER"))?;
        let number: u32 =
            value.trim().parse().map_err(|_| format!("{:?} is not a whole number", value.trim()))?;
        match key.trim() {
            "control-planes" | "control_planes" => size.control_planes = number,
            "workers" => size.workers = number,
            "pods" => size.pods = number,
            "zones" => size.zones = number,
            other => {
                return Err(format!(
                    "unknown parameter {other:?}; use control-planes, workers, pods or zones"
                ));
            }
        }
    }
    Ok(())
}
