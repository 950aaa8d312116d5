//! The task of a partitioned source: it connects, finds and assigns partitions, watches their ends and commits offsets.
//!
//! A partition starts at the first of: its position in the checkpoint, those of the filters that it replaces, its committed
//! offset, its beginning if it is new under a filter that was read before, and `start`.

use super::config::TopicFilter;
use super::edits::inherited;
use super::gaps::{ServerRange, StalePartition};
use super::source::SharedPartitions;
use super::{Assignment, Listing, LogServer, PartitionLog, StartPosition};
use crate::connector::{ConnectionState, Incident};
use crate::filter_file::FilterFile;
use crate::io_threads::may_block;
use crate::partitions::{PartitionId, PartitionPosition};
use crate::probe::ProbeStep;
use crate::reconnect::{Attempts, CONNECT_LIMIT, Interruption};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The interval of commits and of the requests for end offsets.
const ROUND: Duration = Duration::from_millis(500);
/// How long a round may take. The first one assigns all partitions.
const ROUND_LIMIT: Duration = Duration::from_secs(60);
/// Unchanged offsets are committed at this interval, because Kafka expires each one after its own last commit.
const RECOMMIT_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Driver<S: LogServer> {
    server: S,
    shared: Arc<SharedPartitions>,
    /// Whether the partitions that existed at the start are known. All others are read from their beginning.
    has_started: bool,
    /// By partition, the offset that the group is known to have.
    committed: Vec<Option<u64>>,
    /// When all offsets were last committed.
    recommitted_at: Option<Instant>,
    /// Whether the last commit has failed, which was only a warning.
    is_impaired: bool,
    listed_at: Option<Instant>,
    /// `None` until the first connection.
    stale: Option<Vec<StalePartition>>,
    /// The filters that an edit has removed.
    former: Vec<String>,
    filter_file: Option<FilterFile>,
    /// Whether the group has read the same filters before, and so must have offsets.
    expects_offsets: bool,
}

impl<S: LogServer> Driver<S> {
    pub fn new(server: S, shared: Arc<SharedPartitions>) -> Driver<S> {
        let config = &shared.config;
        let mut filter_file = None;
        let mut former = Vec::new();
        let mut expects_offsets = false;
        if config.commits {
            filter_file = config
                .filter_folder
                .as_ref()
                .map(|folder| FilterFile::read(folder, &format!("{} {server}", config.group)));
            former.clone_from(filter_file.as_ref().map_or(&config.recorded_filters, |file| &file.filters));
            expects_offsets = config.is_record_confirmed
                && !config.forgets.load(Ordering::Relaxed)
                && former.len() == config.filters.len()
                && former.iter().all(|filter| config.rank(filter).is_some());
            former.retain(|filter| config.rank(filter).is_none() && !config.forgets.load(Ordering::Relaxed));
        }
        Driver {
            former,
            expects_offsets,
            filter_file,
            server,
            shared,
            has_started: false,
            committed: Vec::new(),
            recommitted_at: None,
            is_impaired: false,
            listed_at: None,
            stale: None,
        }
    }

    pub async fn run(mut self) {
        let shared = self.shared.clone();
        let mut attempts = Attempts::new(&self.server, shared.config.connect_timeout);
        loop {
            let connect = async { Ok(self.server.connect(&shared.config, shared.wake.clone()).await?) };
            let interruption = match attempts.within(CONNECT_LIMIT, connect).await {
                Ok(mut log) => match self.serve(&mut log, &mut attempts).await {
                    Ok(()) => return,
                    Err(interruption) => interruption,
                },
                Err(interruption) => interruption,
            };
            {
                let mut buffers = shared.buffers.lock();
                for partition in &mut buffers.partitions {
                    partition.reader = None;
                }
                buffers.confirmed = None;
            }
            if !shared.state.retry(&mut attempts, interruption).await {
                return;
            }
        }
    }

    /// Uses a connection until it has to be replaced, or the source is closed.
    async fn serve(&mut self, log: &mut S::Log, attempts: &mut Attempts) -> Result<(), Interruption> {
        let shared = self.shared.clone();
        let mut readers = 0;
        self.listed_at = None;
        loop {
            if shared.is_closing.load(Ordering::Acquire) {
                self.recommitted_at = None;
                self.commit(log).await?;
                return Ok(log.close().await?);
            }
            let result = attempts.within(ROUND_LIMIT, self.round(log, &mut readers)).await;
            (shared.wake)();
            let (fault, has_lost_reader) = {
                let partitions = &shared.buffers.lock().partitions;
                let fault = partitions.iter().filter(|of| !of.is_gone).find_map(|of| of.fault.clone());
                (fault, partitions.iter().filter(|of| of.reader.is_some()).count() < readers)
            };
            match (result, fault) {
                (Ok(()), fault) if has_lost_reader => {
                    return Err(Interruption::Retry(fault.unwrap_or_else(|| "a topic was deleted".into())));
                }
                (Ok(()), Some(fault)) => shared.state.set(ConnectionState::Disconnected(fault)),
                (Ok(()), None) => {
                    attempts.connected();
                    shared.state.set(ConnectionState::Connected);
                }
                (Err(Interruption::Retry(reason)), _) if S::Log::RECOVERS && readers > 0 && !has_lost_reader => {
                    let (reason, _) = attempts.failed(Interruption::Retry(reason)).map_err(Interruption::Permanent)?;
                    shared.state.set(ConnectionState::Disconnected(reason));
                    self.listed_at = None;
                }
                (Err(interruption), _) => return Err(interruption),
            }
            _ = tokio::time::timeout(ROUND, shared.urgent.notified()).await;
        }
    }

    /// `readers` counts the readers that this connection has made.
    async fn round(&mut self, log: &mut S::Log, readers: &mut usize) -> Result<(), Interruption> {
        let shared = self.shared.clone();
        let asked = Instant::now();
        let refreshed = self.refresh(log, readers).await;
        shared.buffers.lock().confirmed = refreshed.is_ok().then_some(asked);
        let missing = refreshed?;
        let committed = self.commit(log).await;
        if let Some(schemas) = &shared.schemas {
            schemas.fetch_wanted().await?;
        }
        committed?;
        missing.map_or(Ok(()), Err)
    }

    /// Updates the partitions and their end offsets. Returns the error for a missing topic, if any.
    async fn refresh(&mut self, log: &mut S::Log, readers: &mut usize) -> Result<Option<Interruption>, Interruption> {
        let mut complaint = None;
        if self.listed_at.is_none_or(|at| at.elapsed() >= self.shared.config.discovery) {
            let known: Vec<PartitionId> =
                self.shared.buffers.lock().partitions.iter().map(|of| of.id.clone()).collect();
            let Listing { mut partitions, missing } = log.list(&known).await?;
            partitions.sort_unstable();
            self.discover(log, &partitions).await?;
            self.shared.buffers.lock().is_complete |= self.shared.config.period.is_some() && missing.is_none();
            let recreated = self.shared.recreated(log).await?;
            for index in recreated.keys() {
                self.shared.buffers.lock().partitions[*index].reader = None;
            }
            let attached = self.shared.buffers.lock().partitions.iter().filter(|of| of.reader.is_some()).count();
            if attached < *readers {
                return Err(Interruption::Retry("a topic was deleted, or cannot be read".into()));
            }
            if self.stale.is_none() {
                self.stale = Some(self.shared.stale_partitions(log).await);
            }
            self.assign(log, readers, recreated).await?;
            (self.listed_at, complaint) = (Some(Instant::now()), missing.map(Interruption::from));
        }
        for (id, offsets) in log.refresh().await? {
            self.shared.report_possible_gap(&id, offsets);
        }
        self.stale.get_or_insert_default().retain(|stale| self.shared.watch_stale(stale));
        Ok(complaint)
    }

    /// Adds the listed partitions that are new and belong to this replica.
    async fn discover(&mut self, log: &mut S::Log, listed: &[PartitionId]) -> Result<(), Interruption> {
        let shared = self.shared.clone();
        let mut known = HashSet::new();
        let config = &shared.config;
        for partition in &mut shared.buffers.lock().partitions {
            partition.is_gone = listed.binary_search(&partition.id).is_err();
            partition.reader.take_if(|_| partition.is_gone);
            known.insert(partition.id.clone());
        }
        let new: Vec<PartitionId> = listed.iter().filter(|id| !known.contains(id)).cloned().collect();
        if !shared.buffers.lock().is_complete && new.iter().any(|id| config.owns::<S>(id)) {
            let mut offsets = vec![None; new.len()];
            if config.commits && !config.forgets.load(Ordering::Relaxed) {
                offsets = log.committed(&config.group, &new).await?;
            }
            if std::mem::take(&mut self.expects_offsets)
                && !self.has_started
                && known.is_empty()
                && offsets.iter().all(Option::is_none)
            {
                shared.report(Incident::InputGap(format!("{} has lost its offsets: the topic was created again, or they have expired; reading begins as start says", config.group)));
            }
            let earlier = self.earlier_positions(log, &new).await?;
            let predecessors = |id: &PartitionId| -> Vec<&PartitionPosition> {
                earlier.iter().filter(|position| S::overlaps(&position.id.topic, &id.topic)).collect()
            };
            let mut has_unstored_start = false;
            for (id, offset) in new.iter().zip(&mut offsets) {
                let rewinds =
                    config.filters.iter().any(|filter| filter.rewinds() && S::overlaps(&filter.text, &id.topic));
                let skips = config
                    .filters
                    .iter()
                    .any(|filter| filter.start == StartPosition::Latest && S::overlaps(&filter.text, &id.topic));
                // The offset would be that of an even earlier version of the program.
                if rewinds
                    || !predecessors(id).is_empty()
                    || skips && config.has_checkpoints && self.is_newly_matched(id)
                {
                    *offset = None;
                    has_unstored_start |= skips && config.has_checkpoints;
                }
            }
            if known.is_empty() && offsets.iter().any(Option::is_some) {
                self.report(format!("continuing at the offsets of {}, so start has no effect", config.group));
            }
            known.extend(new.iter().zip(&offsets).filter(|(_, offset)| offset.is_some()).map(|(id, _)| id.clone()));
            let unplaced = new.iter().zip(&offsets).filter(|(_, offset)| offset.is_none()).map(|(id, _)| id.clone());
            let mut starts = self.starts(log, unplaced.collect(), &known).await?;
            let mut heirs = HashMap::new();
            for (id, start) in &mut starts {
                let position = inherited(id.clone(), predecessors(id), *start);
                *start = position.offset;
                heirs.insert(id.clone(), position);
            }
            // Commit for all replicas together. A replica that found only some partitions committed would treat its own
            // as new.
            if config.commits && !starts.is_empty() {
                let committed = log.commit(&config.group, &starts).await;
                // A partition that is added later starts at its beginning anyway. Regular commits report the failure.
                if known.is_empty() && !config.has_checkpoints {
                    committed?;
                }
            }
            let starts: HashMap<PartitionId, u64> = starts.into_iter().collect();
            let own = new.into_iter().zip(offsets).filter(|(id, _)| config.owns::<S>(id));
            let own: Vec<_> = own.map(|(id, offset)| (id.clone(), offset.unwrap_or_else(|| starts[&id]))).collect();
            let incomplete = self.incomplete(log, &own).await?;
            shared.buffers.lock().incomplete.extend(incomplete);
            let ends = self.period_ends(log, &own).await?;
            for (index, (id, offset)) in own.into_iter().enumerate() {
                let position = heirs.remove(&id).unwrap_or(PartitionPosition { id, offset, ..Default::default() });
                shared.add(position, ends.get(index).copied());
            }
            let mut buffers = shared.buffers.lock();
            buffers.has_advanced = true;
            buffers.has_unstored_start |= has_unstored_start;
        }
        if S::Log::GROWS || listed.len() == config.filters.len() {
            // A narrowed filter must not be read again if the edit is rolled back.
            shared.buffers.lock().superseded.retain_mut(|position| {
                position.rank = Some(u32::MAX as usize);
                let mut heirs = config.filters.iter().filter(|filter| S::overlaps(&filter.text, &position.id.topic));
                heirs.all(|heir| heir.start != StartPosition::Latest && !S::covers(&heir.text, &position.id.topic))
            });
            if let Some(mut file) = self.filter_file.take() {
                let stored = may_block(|| file.store(config.filters.iter().map(|filter| &filter.text)));
                stored.unwrap_or_else(|warning| self.report(warning));
            }
        }
        if !std::mem::replace(&mut self.has_started, true) {
            let is_unmatched = |filter: &&str| !listed.iter().any(|id| S::overlaps(filter, &id.topic));
            let patterns = config.filters.iter().map(|filter| &*filter.text).filter(|filter| filter.contains('*'));
            for of in patterns.filter(is_unmatched) {
                self.report(format!("warning: no topic matches {of} yet"));
            }
        }
        Ok(())
    }

    /// Returns the offsets at which these partitions end, if the source has a period, and reports those that begin later.
    async fn period_ends(&self, log: &S::Log, starts: &[(PartitionId, u64)]) -> Result<Vec<u64>, Interruption> {
        let config = &self.shared.config;
        let Some(period) = &config.period else { return Ok(Vec::new()) };
        let ids: Vec<PartitionId> = starts.iter().map(|(id, _)| id.clone()).collect();
        let mut expired = Vec::new();
        for ((id, offset), first) in starts.iter().zip(log.offsets(&ids, StartPosition::Earliest).await?) {
            // A history reports its own gaps, and a table's deleted records are mostly superseded ones.
            let needs_all = |filter: &TopicFilter| filter.resumes && filter.needed_from.is_none();
            if first > S::Log::FIRST_OFFSET
                && *offset <= first
                && config.filters.iter().any(|filter| needs_all(filter) && S::overlaps(&filter.text, &id.topic))
            {
                expired.push(id.to_string());
            }
        }
        if !expired.is_empty() {
            let expired = expired.join(", ");
            self.report(format!("warning: records at the start of the period may have expired in {expired}"));
        }
        let ends = log.offsets(&ids, period.until.map_or(StartPosition::Latest, StartPosition::Time)).await?;
        Ok(ids.into_iter().zip(ends).map(|(id, end)| period.end(self.server.to_string(), id, end)).collect())
    }

    /// Returns the positions of the filters from which `new` ones may take subjects over.
    async fn earlier_positions(
        &self,
        log: &S::Log,
        new: &[PartitionId],
    ) -> Result<Vec<PartitionPosition>, Interruption> {
        let config = &self.shared.config;
        if S::Log::GROWS || !config.commits {
            return Ok(Vec::new());
        }
        if !config.stored.is_empty() {
            return Ok(config.stored.clone());
        }
        let former = self.former.iter().filter(|filter| new.iter().any(|id| S::overlaps(filter, &id.topic)));
        let former: Vec<_> = former.map(|filter| PartitionId { topic: filter.as_str().into(), partition: 0 }).collect();
        let offsets = log.committed(&config.group, &former).await?;
        let position =
            |(id, offset): (_, Option<u64>)| Some(PartitionPosition { id, offset: offset?, ..Default::default() });
        Ok(former.into_iter().zip(offsets).filter_map(position).collect())
    }

    /// Returns whether only the edit of a pattern makes it read this topic.
    fn is_newly_matched(&self, id: &PartitionId) -> bool {
        let was_read = |filter: &str| self.former.iter().any(|former| S::overlaps(former, filter));
        let mut filters = self.shared.config.filters.iter().filter(|filter| S::overlaps(&filter.text, &id.topic));
        !self.has_started && !was_read(&id.topic) && filters.all(|filter| was_read(&filter.text))
    }

    /// Returns those of these partitions that may start after records that a history needs.
    async fn incomplete(&self, log: &S::Log, starts: &[(PartitionId, u64)]) -> Result<Vec<PartitionId>, Interruption> {
        let mut incomplete = Vec::new();
        for filter in self.shared.config.filters.iter().filter(|_| !self.has_started) {
            let own = starts.iter().filter(|(id, _)| S::overlaps(&filter.text, &id.topic));
            let (ids, offsets): (Vec<PartitionId>, Vec<u64>) = own.cloned().unzip();
            let Some(time) = filter.needed_from.filter(|_| !ids.is_empty()) else { continue };
            let needed =
                if filter.rewinds() { offsets.clone() } else { log.offsets(&ids, StartPosition::Time(time)).await? };
            let retained = log.retained_from(&ids).await?;
            for ((id, offset), (needed, retained)) in ids.into_iter().zip(offsets).zip(needed.into_iter().zip(retained))
            {
                let is_truncated = retained.offset > S::Log::FIRST_OFFSET && needed <= retained.offset;
                incomplete.extend((is_truncated || offset > needed).then_some(id));
            }
        }
        Ok(incomplete)
    }

    /// Resolves the start of partitions without a stored position. `known` are those that have one.
    async fn starts(
        &self,
        log: &S::Log,
        mut unplaced: Vec<PartitionId>,
        known: &HashSet<PartitionId>,
    ) -> Result<Vec<(PartitionId, u64)>, Interruption> {
        let mut starts = Vec::new();
        for filter in &self.shared.config.filters {
            let matches = |id: &PartitionId| S::overlaps(&filter.text, &id.topic);
            let own: Vec<PartitionId> = unplaced.extract_if(.., |id| matches(id)).collect();
            let has_grown = self.has_started || S::Log::GROWS && known.iter().any(matches);
            let (grown, fresh): (Vec<_>, Vec<_>) =
                own.into_iter().partition(|id| has_grown && !self.is_newly_matched(id));
            for (own, start) in [(grown, StartPosition::Earliest), (fresh, filter.start)] {
                if own.is_empty() {
                    continue;
                }
                let mut offsets = log.offsets(&own, start).await?;
                if let tail @ 1.. = self.shared.config.tail {
                    let firsts = log.offsets(&own, StartPosition::Earliest).await?;
                    for (offset, first) in offsets.iter_mut().zip(firsts) {
                        *offset = offset.saturating_sub(tail).max(first);
                    }
                }
                starts.extend(own.into_iter().zip(offsets));
            }
        }
        Ok(starts)
    }

    /// Assigns readers to the partitions that have none, after checking that their positions still exist.
    async fn assign(
        &self,
        log: &mut S::Log,
        readers: &mut usize,
        mut recreated: HashMap<usize, Arc<str>>,
    ) -> Result<(), Interruption> {
        let (indices, ids): (Vec<usize>, Vec<PartitionId>) = {
            let partitions = &self.shared.buffers.lock().partitions;
            let unread = partitions.iter().enumerate().filter(|(_, of)| of.reader.is_none() && !of.is_gone);
            unread.map(|(index, partition)| (index, partition.id.clone())).unzip()
        };
        if ids.is_empty() {
            return Ok(());
        }
        let starts = log.retained_from(&ids).await?;
        let ends = log.offsets(&ids, StartPosition::Latest).await?;
        for ((index, id), (start, end)) in indices.into_iter().zip(ids).zip(starts.into_iter().zip(ends)) {
            self.shared.check_position(index, ServerRange { start, end, new_origin: recreated.remove(&index) })?;
            let assignment = {
                let partition = &mut self.shared.buffers.lock().partitions[index];
                let mark = self.shared.ledger.lock().acknowledged[index];
                // Without checkpoints, a consumer that starts earlier would move the only position back.
                let next = if self.shared.config.has_checkpoints {
                    partition.begin_check(start.offset)
                } else {
                    partition.progress.next
                };
                let committed = if partition.is_current(mark) { mark.offset.min(next) } else { next };
                Assignment {
                    id,
                    committed,
                    next,
                    unread: partition.progress.next,
                    floors: partition.floors.clone(),
                    end,
                }
            };
            let reader = log.assign(assignment).await?;
            self.shared.buffers.lock().partitions[index].attach(reader, end, Instant::now());
            *readers += 1;
        }
        Ok(())
    }

    async fn commit(&mut self, log: &mut S::Log) -> Result<(), Interruption> {
        let config = &self.shared.config;
        let is_full = self.recommitted_at.is_none_or(|at| at.elapsed() >= RECOMMIT_INTERVAL);
        let marks = self.shared.ledger.lock().acknowledged.clone();
        self.committed.resize(marks.len(), None);
        let mut offsets = Vec::new();
        let mut committed = self.committed.clone();
        for ((partition, mark), known) in self.shared.buffers.lock().partitions.iter().zip(marks).zip(&mut committed) {
            if partition.reader.is_some() && partition.is_current(mark) && (is_full || *known != Some(mark.offset)) {
                offsets.push((partition.id.clone(), mark.offset));
                *known = Some(mark.offset);
            }
        }
        if !config.commits || offsets.is_empty() {
            return Ok(());
        }
        match log.commit(&config.group, &offsets).await {
            Ok(()) => {
                self.committed = committed;
                if is_full {
                    self.recommitted_at = Some(Instant::now());
                }
                if std::mem::take(&mut self.is_impaired) {
                    self.shared.report(Incident::Recovered);
                }
            }
            Err(failure) if config.has_checkpoints && S::Log::RECOVERS && failure.step == ProbeStep::Rights => {
                if !std::mem::replace(&mut self.is_impaired, true) {
                    self.shared.report(Incident::Impaired(failure.reason));
                }
            }
            Err(failure) => return Err(failure.into()),
        }
        Ok(())
    }

    fn report(&self, line: String) {
        may_block(|| (self.shared.notice)(&line));
    }
}
