//! Converts the recordings of earlier releases into today's types, as they are read.

use pitstop_domain::run::change::RecordedChanges;
use pitstop_domain::run::progress::StepView;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(super) fn parse_line<T: DeserializeOwned>(line: &str) -> serde_json::Result<T> {
    let mut line: Value = serde_json::from_str(line)?;
    move_actors(&mut line);
    add_recorded_changes(&mut line)?;
    // `from_value` would instantiate a second deserializer for every type in the model.
    serde_json::from_slice(&serde_json::to_vec(&line)?)
}

/// Moves `actors` from `watch` to the cluster state.
fn move_actors(line: &mut Value) {
    let old_actors = line.pointer_mut("/start/watch/actors").map(Value::take);
    if let (Some(actors @ Value::Array(_)), Some(known)) = (old_actors, line.pointer_mut("/start/known"))
        && known.get("actors").is_none()
    {
        known["actors"] = actors;
    }
}

/// Adds the list of its changes to each run's view that has only steps.
fn add_recorded_changes(value: &mut Value) -> serde_json::Result<()> {
    match value {
        Value::Array(items) => items.iter_mut().try_for_each(add_recorded_changes),
        Value::Object(fields) => {
            let is_run_view = ["op", "started", "left"].iter().all(|name| fields.contains_key(*name));
            if let Some(steps) =
                fields.get("steps").filter(|_| is_run_view && !fields.contains_key("recorded"))
            {
                let steps: Vec<StepView> = serde_json::from_slice(&serde_json::to_vec(steps)?)?;
                fields.insert(
                    "recorded".to_owned(),
                    serde_json::to_value(RecordedChanges::from_steps(&steps))?,
                );
            }
            fields.values_mut().try_for_each(add_recorded_changes)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::{Change, Kind, RunView, Step, StepKind};
    use serde_json::json;

    #[test]
    fn started_cordon_of_an_old_view_counts_as_requested() {
        for (attempts, is_requested) in [(0, false), (1, true)] {
            let cordon = Step::for_node(StepKind::Cordon, &"cp-1".into(), "", "");
            let steps = [StepView { attempts, ..StepView::new(cordon, false) }];
            let old = json!([{
                "op": 1, "id": "r", "kind": Kind::Reboot, "nodes": ["cp-1"], "state": "running",
                "automatic": false, "started": 0, "steps": steps, "left": [],
            }]);

            let [view]: [RunView; 1] = parse_line(&old.to_string()).unwrap();
            assert_eq!(view.changes().contains(&Change::Cordon("cp-1".into())), is_requested);
        }
    }
}
