//! A pause or an exclusion works as a label and as an annotation.

use super::{SMALL, Site};
use pitstop_testkit::require;

#[test]
fn brake_holds_a_roll_in_either_form_and_names_its_removal() {
    require!("kubectl");
    let site = Site::new(SMALL);
    for verb in ["label", "annotate"] {
        for brake in ["namespace kube-system pitstop.dev/paused", "node worker-1 pitstop.dev/exclude"] {
            site.kubectl(&format!("{verb} {brake}=true"));
            let ended = site.refuses("roll worker-1 --yes");
            let removal = format!("{verb} {brake}-");
            assert!(ended.mentions(&removal), "{ended:?}");
            site.kubectl(&removal);
        }
    }
}
