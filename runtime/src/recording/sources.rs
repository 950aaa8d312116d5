//! Wires a plan to the sources of a recording. The program may have been edited since.

use super::format::{RecordedSubscription, RecordingHeader};
use rarog_plan::plan::{Plan, Subscription};
use rarog_plan::topic::TopicPattern;
use std::sync::Arc;

pub struct RecordedSources {
    /// The plan, with inputs that refer to the recorded sources.
    pub plan: Arc<Plan>,
    pub header: RecordingHeader,
    /// Whether the plan needs a clock for each route, which the recorded one did not.
    pub splits_routes: bool,
    /// The matching recorded subscriptions for each subscription of the plan.
    counterparts: Vec<Vec<RecordedSubscription>>,
}

impl RecordedSources {
    pub fn new(plan: &Plan, header: RecordingHeader) -> RecordedSources {
        let splits_routes = plan.needs_source_clocks() && header.subscriptions.iter().any(|of| of.route.is_some());
        let mut recorded = header.subscriptions.clone();
        for subscription in &mut recorded {
            subscription.source = subscription.route.filter(|_| splits_routes).unwrap_or(subscription.source);
        }
        let counterparts: Vec<_> =
            (0..plan.subscriptions.len()).map(|index| counterparts(plan, index, &recorded)).collect();
        let mut plan = plan.clone();
        plan.add_default_clocks();
        for (subscription, found) in plan.subscriptions.iter_mut().zip(&counterparts) {
            if let ([first, ..], true) = (&found[..], has_variable(subscription)) {
                subscription.topic = recorded_pattern(subscription, first).or(subscription.topic.take());
            }
        }
        for input in &mut plan.inputs {
            let found = input.subscriptions.iter().flat_map(|index| &counterparts[*index as usize]);
            input.subscriptions = found.map(|of| of.source).collect();
            input.subscriptions.sort_unstable();
            input.subscriptions.dedup();
        }
        let has_stream = |source: u32| recorded.iter().any(|of| of.source == source && of.table.is_none());
        plan.table_sources = recorded.iter().map(|of| of.source).filter(|source| !has_stream(*source)).collect();
        RecordedSources { plan: Arc::new(plan), header, splits_routes, counterparts }
    }

    /// Returns the subscriptions of the plan that read the endpoint of `source`, and that match `topic` if there is one.
    pub fn readers(&self, source: u32, topic: Option<&str>) -> Vec<u32> {
        let is_source =
            |of: &&RecordedSubscription| of.route.filter(|_| self.splits_routes).unwrap_or(of.source) == source;
        let endpoint = self.header.subscriptions.iter().find(is_source).map(|of| of.endpoint);
        let reads = |index: &u32| {
            let pattern = self.plan.subscriptions[*index as usize].topic.as_ref();
            self.counterparts[*index as usize].iter().any(|of| Some(of.endpoint) == endpoint)
                && pattern.zip(topic).is_none_or(|(pattern, topic)| pattern.matches(topic))
        };
        (0..self.counterparts.len() as u32).filter(reads).collect()
    }

    pub fn sources_of(&self, subscription: u32) -> impl Iterator<Item = u32> {
        self.counterparts[subscription as usize].iter().map(|of| of.source)
    }
}

fn has_variable(subscription: &Subscription) -> bool {
    subscription.topic.as_ref().is_some_and(|topic| topic.to_string().contains("${"))
}

fn recorded_pattern(own: &Subscription, recorded: &RecordedSubscription) -> Option<TopicPattern> {
    TopicPattern::parse_as(recorded.topic.as_ref()?, own.topic.as_ref()?.syntax()).ok()
}

/// Returns the recorded subscriptions that best match subscription `index` of the plan.
fn counterparts(plan: &Plan, index: usize, recorded: &[RecordedSubscription]) -> Vec<RecordedSubscription> {
    let subscription = &plan.subscriptions[index];
    let own = RecordedSubscription::unwired(plan, index);
    let similarity = |other: &RecordedSubscription| {
        let has_connector = own.connector == other.connector;
        let has_reader = own.event == other.event && own.table == other.table;
        let patterns = subscription.topic.as_ref().zip(recorded_pattern(subscription, other));
        let (is_same, overlaps) = match patterns {
            Some(_) if has_variable(subscription) && has_reader => (true, true),
            Some((own, other)) => {
                (own.filter() == other.filter(), own.matches(&other.filter()) || other.matches(&own.filter()))
            }
            None => {
                (own.topic == other.topic && own.path == other.path && (has_connector || own.path.is_some()), false)
            }
        };
        let has_input = is_same || overlaps;
        // A wider filter reads every subscription that it overlaps, regardless of event type.
        [
            has_input,
            has_input && has_connector,
            is_same,
            has_reader && (is_same || !overlaps),
            is_same && other.index == index,
        ]
    };
    let best = recorded.iter().map(similarity).max().filter(|best| best.contains(&true));
    recorded.iter().filter(|of| Some(similarity(of)) == best).cloned().collect()
}
