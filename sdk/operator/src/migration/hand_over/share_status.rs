//! The state of a share group, and the steps that move it with Kafka's own tool.

use zms_core::{
    command::Command,
    metadata::name::ClusterName,
    migration::hand_over::{ShareGroup, Stay},
    zmsctl,
};

use super::{
    inquiry::Inquiry,
    reason::Reason,
    share_groups::TrackedShare,
    status::{HandOver, State},
};
use crate::migration::text::first_few;

impl Inquiry<'_> {
    pub(super) async fn share_state(&self, TrackedShare { group, route, .. }: &TrackedShare) -> HandOver {
        let topic = self.topic;
        let on = &group.found_on;
        let mut status = HandOver {
            topic: topic.clone(),
            group: group.name.clone(),
            state: State::Unknown,
            reason: Reason::ShareGroup,
            cluster: on.clone(),
            members: Vec::new(),
            drained: false,
            unread: None,
            restart: None,
            detail: format!("{on} lists it as a share group, whose topics and position cannot be read"),
            remedy: Some(format!(
                "wait for the cutover, and then see: {}",
                zmsctl!("migrate status {}", topic)
            )),
            steps: Vec::new(),
        };
        if group.is_left_behind() {
            status.reason = Reason::ShareGroupLeftBehind;
            let clusters = first_few(group.unread.iter().map(|stay| &stay.cluster));
            status.detail = format!("{}, so it may lack the records on {clusters}", status.detail);
            status.remedy = Some(format!(
                "if it reads {topic}, take the steps in `{}` first; then run: {}",
                zmsctl!("migrate status {}", topic),
                status.dismissal()
            ));
            status.steps = self.steps(group, &route.home).await;
        } else if !group.can_be_dismissed() {
            status.reason = Reason::ShareGroupDismissed;
            status.detail =
                format!("it was dismissed already, and counts as a reader on {on} if it exists there");
        }
        status
    }

    /// Leads the group through each former copy, and then to the topic's cluster.
    async fn steps(&self, group: &ShareGroup, home: &ClusterName) -> Vec<String> {
        let topic = self.topic;
        let (current, former): (Vec<_>, Vec<_>) = group.unread.iter().partition(|stay| stay.cluster == *home);
        let mut steps = Vec::new();
        for Stay { cluster, start } in former.into_iter().chain(current) {
            let Ok(spec) = self.shared.clusters.spec(cluster).await else {
                steps.push(format!("{cluster} cannot be read from the registry, so it has no steps"));
                continue;
            };
            let bootstrap = &spec.bootstrap;
            if !self.shared.clusters.capabilities(cluster).await.commit_metadata {
                steps.push(format!(
                    "{cluster} has no share groups, so use another consumer for the records there"
                ));
                continue;
            }
            let tool = Command::new("kafka-share-groups.sh")
                .words("--bootstrap-server {} --group {}", &[bootstrap, &group.name]);
            if let Some(start) = start {
                let unless = format!("unless it has read {topic} on {cluster} since the migration");
                steps.push(format!("{unless}, set its start there: {}", self.reset(&tool, start)));
            }
            let run = format!("run it on {cluster} with the bootstrap servers {bootstrap}");
            steps.push(if cluster == home {
                run
            } else {
                format!(
                    "{run}, and stop it once the migration has ended and this shows no lag on {topic}: {tool} \
                     --describe"
                )
            });
        }
        steps
    }

    /// A new share group starts at the log end. The first command also covers the partitions that were added
    /// after the migration, and the second skips the records from before it.
    fn reset(&self, tool: &Command, start: &[i64]) -> String {
        let topic = self.topic;
        let to_earliest = tool.clone().words("--reset-offsets --topic {} --to-earliest --execute", &[topic]);
        let later = start.iter().enumerate().filter(|(_, offset)| **offset > 0);
        let rows: Vec<_> = later.map(|(partition, offset)| format!("{topic},{partition},{offset}")).collect();
        if rows.is_empty() {
            return to_earliest.into();
        }
        format!(
            "{to_earliest} && printf '%s\\n' {} | {tool} --reset-offsets --from-file /dev/stdin --execute",
            rows.join(" ")
        )
    }
}
