//! The steps of a request whose scan is divided.

use polyarch_model::api::Refusal;

use super::Workers;
use super::part::{Examiner, Goal, Part};
use crate::run::cursor::Position;
use crate::run::{Flow, Run};
use crate::source::Source;

/// A result is examined again when it is returned, so a scan is divided only if it has this many records for each.
const RECORDS_PER_RESULT_MIN: u64 = 4;

impl Run {
    /// The most candidates that a pass reads first. A scan can be divided after that many.
    pub(in crate::run) fn first_batch_max(&self, workers: &dyn Workers) -> usize {
        if self.plan.is_some() { usize::MAX } else { workers.page_len().div_ceil(4) }
    }

    /// Whether the next records of the pass are for [`Run::step_divided`].
    pub(in crate::run) fn is_divided(&self, workers: &dyn Workers) -> bool {
        let Some((candidates, _)) = &self.pass else { return false };
        let has_many = candidates.scanned().is_some_and(|scanned| scanned >= self.first_batch_max(workers));
        let is_selective = self.cursor.skip == 0 && self.matches * RECORDS_PER_RESULT_MIN < self.page.examined;
        let pays = !matches!(self.goal(), Goal::Results) || (is_selective && self.positions.is_none());
        !self.divided.is_empty() || (has_many && pays && !candidates.is_exhausted())
    }

    /// Lets the threads work unless a part is ready, and then adds the parts up to the next result.
    pub(in crate::run) fn step_divided(&mut self, source: &dyn Source, workers: &dyn Workers) -> Result<Flow, Refusal> {
        if !self.divided.parts.contains_key(&self.divided.added) {
            let table = self.cursor.table.as_ref();
            let examiner =
                Examiner { source, selection: &self.selection, goal: self.goal(), table, now_ms: self.now_ms };
            let wanted = self.missing();
            let (candidates, _) = self.pass.as_mut().expect("a pass has begun");
            self.divided.advance(&examiner, candidates, wanted, workers);
        }
        while let Some(part) = self.divided.pop()? {
            if let Some(result) = self.add_part(part)? {
                let record = source.get(&result.key)?;
                return self.offer(source, result, record, true);
            }
        }
        Ok(Flow::Continue)
    }

    fn goal(&self) -> Goal {
        match self.cursor.ranking {
            Some(_) => Goal::Ranking,
            None if self.query.is_aggregate() => Goal::Totals,
            None => Goal::Results,
        }
    }

    /// Advances the cursor past a part. If that ends with a result, it returns the result's position instead.
    fn add_part(&mut self, part: Part) -> Result<Option<Position>, Refusal> {
        self.page.examined += part.len as u64;
        self.matches += part.matches;
        self.warnings.append(part.warnings);
        if let Some((table, later)) = self.cursor.table.as_mut().zip(part.table) {
            table.append(later)?;
        }
        part.positions.into_iter().for_each(|position| self.add_to_ranking(position));
        let last = Position::new(Vec::new(), part.last_key);
        match &mut self.cursor.ranking {
            Some(ranking) => ranking.after = Some(last.key),
            None if part.ends_with_result => return Ok(Some(last)),
            None => self.cursor.after = Some(last),
        }
        Ok(None)
    }
}
