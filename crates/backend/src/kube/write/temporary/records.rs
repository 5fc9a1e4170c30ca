//! Writes the annotations that record raised counts on a Node.

use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, node_path};
use crate::kube::client::transport::retry_on_conflict;
use crate::kube::rows::{NodeWire, Wire as _};
use crate::{Result, clock};
use pitstop_domain::cluster::temporary_change::SurgeRecord;
use pitstop_domain::{Change, NodeName, Permit, TemporaryChange};
use serde_json::{Map, Value, json};

impl Cluster {
    /// Records `change`, if it names a node for that.
    pub async fn add_surge_record(
        &self,
        change: &TemporaryChange,
        holder: &str,
        permit: &Permit,
    ) -> Result<()> {
        permit.check(&Change::Borrow(change.clone()))?;
        self.set_surge_record("record a surge on", change, fresh_record(change, holder)).await
    }

    pub async fn remove_surge_record(&self, change: &TemporaryChange, permit: &Permit) -> Result<()> {
        permit.check(&Change::Return(change.clone()))?;
        self.set_surge_record("remove the record of a surge from", change, Value::Null).await
    }

    async fn set_surge_record(&self, op: &'static str, change: &TemporaryChange, value: Value) -> Result<()> {
        let (Some(site), Some(key)) = (change.site(), change.record_key()) else { return Ok(()) };
        let body = json!({"metadata": {"annotations": {key: value}}});
        let request = ApiRequest::merge_patch(op, &site.node, node_path(&site.node), &body);
        self.inner.execute(&request).await.map(drop)
    }

    /// Renews the records of those `changes` that `node` has.
    pub async fn renew_surge_records(
        &self,
        node: &NodeName,
        changes: &[TemporaryChange],
        holder: &str,
        permit: &Permit,
    ) -> Result<()> {
        let op = "renew the record of a surge on";
        retry_on_conflict(|| async {
            let wire: NodeWire = self.get(op, node, node_path(node)).await?;
            let mut annotations = Map::new();
            for change in changes {
                if let Some(key) = change.record_key().filter(|key| wire.annotation(key).is_some()) {
                    permit.check(&Change::Borrow(change.clone()))?;
                    annotations.insert(key, fresh_record(change, holder));
                }
            }
            if annotations.is_empty() {
                return Ok(());
            }

            // The version keeps a late request from bringing back a record that has been removed.
            let body =
                json!({"metadata": {"resourceVersion": wire.resource_version(), "annotations": annotations}});
            self.inner.execute(&ApiRequest::merge_patch(op, node, node_path(node), &body)).await.map(drop)
        })
        .await
    }
}

fn fresh_record(change: &TemporaryChange, holder: &str) -> Value {
    let record = SurgeRecord { change: change.clone(), holder: holder.to_owned(), renewed: clock::now() };
    json!(record).to_string().into()
}
