//! Detects the cloud provider from this machine's firmware (DMI) data.
//!
//! A metadata service is queried for credentials only in its own cloud. Anywhere else its address is
//! unreachable or belongs to an untrusted host.

use super::location::Scheme;
use std::path::Path;

const DMI_SIGNATURES: [(Scheme, &str, &str); 5] = [
    (Scheme::S3, "sys_vendor", "amazon"),
    (Scheme::S3, "bios_version", "amazon"),
    (Scheme::Gs, "sys_vendor", "google"),
    (Scheme::Gs, "product_name", "google"),
    // Every Azure VM has this tag, and no other Microsoft machine does.
    (Scheme::Az, "chassis_asset_tag", "7783-7084-3265-9085-8269-3286-77"),
];

/// Returns whether this machine runs in the cloud that provides `scheme`.
pub(super) fn runs_in_cloud(scheme: Scheme) -> bool {
    firmware_matches(Path::new("/sys/class/dmi/id"), scheme)
}

fn firmware_matches(firmware: &Path, scheme: Scheme) -> bool {
    DMI_SIGNATURES.iter().filter(|(provider, ..)| *provider == scheme).any(|(_, file, signature)| {
        std::fs::read_to_string(firmware.join(file)).is_ok_and(|text| text.to_lowercase().contains(signature))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_cloud_from_firmware() {
        let detect = |file: &str, text: &str| {
            let dir = tempfile::tempdir().expect("dir");
            std::fs::write(dir.path().join(file), format!("{text}\n")).expect("write");
            [Scheme::S3, Scheme::Gs, Scheme::Az].map(|scheme| firmware_matches(dir.path(), scheme))
        };
        assert_eq!(detect("sys_vendor", "Amazon EC2"), [true, false, false]);
        assert_eq!(detect("bios_version", "4.11.amazon"), [true, false, false]);
        assert_eq!(detect("product_name", "Google Compute Engine"), [false, true, false]);
        assert_eq!(detect("chassis_asset_tag", "7783-7084-3265-9085-8269-3286-77"), [false, false, true]);
        // A laptop, and a VM running on a laptop.
        assert_eq!(detect("sys_vendor", "LENOVO"), [false; 3]);
        assert_eq!(detect("sys_vendor", "Microsoft Corporation"), [false; 3]);
    }
}
