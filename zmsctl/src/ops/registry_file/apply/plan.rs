//! The steps that bring the registry in line with a file, validated by a dry run.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
};

use futures_util::{StreamExt, stream};
use zms_sdk_client::registry::port::SharedRegistry;
use zms_sdk_operator::admin::{Admin, AdminError, Format};

use super::{
    entries::Comparison,
    step::{Step, explained},
};
use crate::{
    context::Context,
    error::CommandError,
    exit::Exit,
    ops::{
        CONCURRENCY,
        problem::{CircuitBreaker, Problem},
        registry::{dry_run::DryRun, snapshot::Snapshot},
        registry_file::file::{Fault, Place, RegistryFile},
    },
};

pub(crate) struct Plan<'a> {
    pub(crate) file: &'a RegistryFile,
    pub(crate) registry: SharedRegistry,
    pub(super) snapshot: Snapshot,
    /// The registry as the dry run has left it.
    pub(super) planned: Admin,
    /// Ordered by kind. A step depends only on those of earlier kinds.
    pub(crate) steps: Vec<Step<'a>>,
    /// With any fault, nothing may be written.
    pub(crate) faults: Vec<Fault>,
}

impl<'a> Plan<'a> {
    pub(crate) async fn new(
        file: &'a RegistryFile,
        registry: SharedRegistry,
        format: Option<Format>,
    ) -> Result<Self, CommandError> {
        let (snapshot, mut faults) = (Snapshot::read(&registry).await?, Vec::new());
        let mut steps = Comparison { file, snapshot: &snapshot, format }.steps(&mut faults);
        for (path, (place, ())) in &file.unreadable {
            let mut step = Step::new(place);
            if registry.read(path).await.map_err(AdminError::from)?.is_none() {
                let message = "could not be parsed when it was exported; add it again by hand".to_owned();
                step.problem = Some(Problem { message, code: Exit::Unreadable });
            }
            steps.push(step);
        }
        let planned = Admin::new(DryRun::over(registry.clone()));
        let mut plan = Self { file, registry, snapshot, planned, steps, faults };
        plan.dry_run().await?;
        Ok(plan)
    }

    /// Includes the steps that are already refused, whose values must be valid too.
    async fn dry_run(&mut self) -> Result<(), CommandError> {
        let admin = &self.planned;
        for kind in self.steps.chunk_by_mut(|one, other| one.place.kind == other.place.kind) {
            let writes = stream::iter(kind).map(|step| async move {
                let result = if let Some(edit) = &step.edit { edit.write(admin).await } else { Ok(true) };
                (step, result)
            });
            let mut writes = writes.buffer_unordered(CONCURRENCY);
            while let Some((step, result)) = writes.next().await {
                match result {
                    Ok(_) => {}
                    Err(AdminError::Invalid { field, property, reason }) => {
                        self.faults.push(invalid(step.place, &field, property.as_deref(), &reason));
                    }
                    Err(error @ AdminError::Secret { .. }) => {
                        self.faults.push(step.place.fault("properties", error));
                    }
                    // The entry that it needs has a fault or a problem of its own.
                    Err(AdminError::Missing { .. }) if !step.needs.is_empty() => {}
                    Err(error) => match explained(error) {
                        outage if outage.is_timeout() => return Err(outage.into()),
                        problem => step.check(Err(problem)),
                    },
                }
            }
        }
        Ok(())
    }

    /// Returns the problems of the steps as faults.
    pub(crate) fn refusals(&self) -> impl Iterator<Item = Fault> {
        self.steps.iter().filter_map(|step| Some(step.place.fault("", step.problem.as_ref()?)))
    }

    /// Refuses the steps that need an entry that is not going to be added.
    pub(crate) fn refuse_dependents(&mut self) {
        let mut refused = BTreeSet::new();
        for step in &mut self.steps {
            if let Some((kind, name)) = step.needs.iter().find(|need| refused.contains(*need)) {
                step.refuse(format!("needs {kind} {name}, which is not added"));
            }
            if step.problem.is_some() {
                refused.insert((step.place.kind, step.place.name.clone()));
            }
        }
    }

    /// Calls `on_progress` with the number of entries that are done, and the number of all.
    pub(crate) async fn carry_out(&mut self, context: &Context, on_progress: impl Fn(usize, usize)) {
        let (registry, breaker) = (&self.registry.clone(), &CircuitBreaker::default());
        let mut kinds: Vec<_> = self.steps.iter().map(|step| step.place.kind).collect();
        kinds.dedup();
        let is_due = |step: &Step<'_>| step.problem.is_none() && step.has_writes() && step.set_up.is_none();
        let total = self.steps.iter().filter(|it| is_due(it)).count();
        let done = AtomicUsize::new(0);
        let advance = &|| on_progress(done.fetch_add(1, Ordering::Relaxed) + 1, total);
        for kind in kinds {
            let steps = self.steps.iter_mut().filter(|it| it.place.kind == kind && is_due(it));
            let writes = stream::iter(steps).for_each_concurrent(CONCURRENCY, |step| async move {
                let result = breaker.call(step.carry_out(registry)).await;
                step.check(result);
                advance();
            });
            writes.await;
            self.refuse_dependents();
        }
        Box::pin(self.carry_out_links(context)).await;
    }
}

/// Finds the line of a field that `Admin` has rejected.
fn invalid(place: &Place, field: &str, property: Option<&str>, reason: &str) -> Fault {
    let Some(name) = property else {
        return place.fault(field, format!("{field}: {reason}"));
    };
    let table = match place.kind {
        "cluster" => "properties",
        "topic" => "producer",
        _ => "consumer",
    };
    place.fault(&format!("{table}.{name}"), format!("{table}.{name}: {reason}"))
}
