//! Tests that comparing two clusters reports exactly the differences between them.

use crate::commands::captured::capture_to_string;
use pitstop::commands::compare::Side;
use pitstop::domain::observe::comparison::compare;
use pitstop_testkit::env::TestEnv;

const BASE_SCENARIO: &str = r#"
[cluster]
version = "v1.34.2"
[size]
workers = 4
[[workload]]
kind = "Deployment"
namespace = "shop"
name = "web"
image = "registry.example.net/web:1.0"
replicas = 3
budget = { max_unavailable = 1 }
[[workload]]
kind = "StatefulSet"
namespace = "db"
name = "pg"
replicas = 2
[[object]]
kind = "cert-manager.io/v1 Certificate"
namespace = "shop"
name = "web"
"#;

#[tokio::test(start_paused = true)]
async fn reports_only_the_introduced_differences() {
    let other = BASE_SCENARIO
        .replace("v1.34.2", "v1.35.0")
        .replace("web:1.0", "web:1.1")
        .replace("max_unavailable = 1", "max_unavailable = 2")
        .replace("cert-manager.io/v1 Certificate", "cert-manager.io/v2 Certificate")
        .replace("name = \"pg\"\nreplicas = 2", "name = \"pg\"\nreplicas = 3");

    let mut sides = Vec::new();
    for (name, scenario) in [("a.json", BASE_SCENARIO), ("b.json", &other)] {
        let env = TestEnv::new(scenario);
        let path = env.dir.path().join(name);
        std::fs::write(&path, capture_to_string(&env, false).await).expect("a file");
        sides.push(Side::from_file(&path).expect("a copy"));
    }

    let differences = compare(sides[0].inventory(), sides[1].inventory());
    let differences: Vec<String> = differences
        .iter()
        .map(|difference| {
            let fields =
                difference.fields.iter().map(|field| format!("{}: {:?} {:?}", field.field, field.a, field.b));
            format!(
                "{} {} {}",
                difference.area.label(),
                difference.name,
                fields.collect::<Vec<_>>().join(", ").replace("Some", "")
            )
        })
        .collect();

    assert_eq!(
        differences,
        [
            r#"control plane Kubernetes version: ("v1.34.2") ("v1.35.0")"#,
            r#"custom resource certificates.cert-manager.io versions: ("v1") ("v2")"#,
            r#"workload Deployment shop/web images: ("registry.example.net/web:1.0") ("registry.example.net/web:1.1")"#,
            r#"workload StatefulSet db/pg ready: ("2 of 2") ("3 of 3")"#,
            r#"PDB shop/web max unavailable: ("1") ("2")"#,
        ]
    );
    assert_eq!(compare(sides[0].inventory(), sides[0].inventory()), []);
}
