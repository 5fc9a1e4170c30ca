//! A remedy on the command line finds its nodes and its consent.

use super::Site;

/// Starts a cluster in which the PDB `shop/web` blocks each of three workers.
fn site(fields: &str) -> Site {
    Site::new(&format!(
        "{}[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 3\nport = 80\n\
         max_surge = 1\nmax_unavailable = 0\nbudget = {{ min_available = 3 }}\n{fields}",
        super::SMALL
    ))
}

fn count_blocks(site: &Site) -> usize {
    site.run("resolve -o json").json()["blocks"].as_array().expect("a list").len()
}

#[test]
fn several_cordoned_nodes_are_taken_in_turn() {
    for (remedy, remaining) in [("surge", 0), ("relax", 0), ("delete-healthy", 1)] {
        let site = site("");
        assert_eq!(site.run("cordon worker-1 worker-2 --yes").code, 0);
        assert_eq!(count_blocks(&site), 2);

        let ended = site.run(&format!("resolve shop/web --remedy {remedy} --yes"));
        assert_eq!((ended.code, count_blocks(&site)), (0, remaining), "{ended:?}");
    }
}
