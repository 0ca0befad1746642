//! A model server. It reads prompts sequentially, generates answers concurrently, and caches prompts while there is
//! room. An answer is read again as part of the next prompt.

use std::collections::{BTreeMap, HashMap, VecDeque};

use super::trace::Prompt;

/// Tokens of a prompt read in a second, one prompt at a time.
const READ: f64 = 8000.0;
/// Seconds per generation step, which adds one token to every answer: a base cost, and a cost per answer.
const STEP: f64 = 0.012;
const STEP_EACH: f64 = 0.000_5;
/// Answers written at once; further prompts wait.
const BATCH: usize = 48;
/// Tokens that the cache holds.
const CACHE: u64 = 150_000;

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Done {
    FirstToken(u64),
    Answer(u64),
}

#[derive(Debug)]
struct Waiting {
    request: u64,
    unread: u32,
    answer: u32,
}

/// An answer that is being written.
#[derive(Debug)]
struct Writing {
    request: u64,
    /// The value of `Server::written` at which this answer is complete.
    until: f64,
}

#[derive(Debug, Default)]
pub(crate) struct Server {
    waiting: VecDeque<Waiting>,
    /// When the first prompt of `waiting` will have been read. `None` if there is no prompt, or the batch is full.
    read: Option<f64>,
    writing: Vec<Writing>,
    /// Virtual time: the tokens generated for an answer that has been in progress since the start.
    written: f64,
    now: f64,
    version: u64,
    cache: Cache,
}

impl Server {
    /// A counter that changes whenever [`Server::next_step`] may change.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Takes a prompt; returns how many of its tokens were in the cache.
    pub(crate) fn ask(&mut self, now: f64, request: u64, prompt: &Prompt) -> u32 {
        self.advance(now);
        let cached = self.cache.read(prompt);
        self.waiting.push_back(Waiting { request, unread: prompt.tokens() - cached, answer: prompt.answer });
        self.begin_reading(now);
        cached
    }

    fn begin_reading(&mut self, now: f64) {
        self.version += 1;
        if self.read.is_none() && self.writing.len() < BATCH {
            self.read = self.waiting.front().map(|first| now + f64::from(first.unread.max(1)) / READ);
        }
    }

    /// Tokens of each answer in a second.
    fn rate(&self) -> f64 {
        1.0 / (STEP + STEP_EACH * self.writing.len() as f64)
    }

    fn advance(&mut self, now: f64) {
        self.written += (now - self.now) * self.rate();
        self.now = now;
    }

    fn next_answer(&self) -> Option<(f64, usize)> {
        let first = self.writing.iter().enumerate().min_by(|a, b| a.1.until.total_cmp(&b.1.until));
        first.map(|(at, writing)| (self.now + (writing.until - self.written).max(0.0) / self.rate(), at))
    }

    /// When the next first token or complete answer is due, unless another prompt arrives first.
    pub(crate) fn next_step(&self) -> Option<f64> {
        let answer = self.next_answer().map(|(at, _)| at);
        [self.read, answer].into_iter().flatten().min_by(f64::total_cmp)
    }

    /// Completes the step that is due. Call it at the time that [`Server::next_step`] returned.
    pub(crate) fn step(&mut self, now: f64) -> Option<Done> {
        let answer = self.next_answer().filter(|(at, _)| self.read.is_none_or(|read| *at < read));
        self.advance(now);
        let done = if let Some((_, at)) = answer {
            Done::Answer(self.writing.swap_remove(at).request)
        } else {
            let Waiting { request, answer, .. } = self.waiting.pop_front()?;
            self.read = None;
            self.writing.push(Writing { request, until: self.written + f64::from(answer) });
            Done::FirstToken(request)
        };
        self.begin_reading(now);
        Some(done)
    }
}

/// An LRU cache of prompt prefixes.
#[derive(Debug, Default)]
struct Cache {
    /// By hash: tokens beyond the next shorter prefix, and when it was used.
    held: HashMap<u64, (u32, u64)>,
    by_use: BTreeMap<u64, u64>,
    tokens: u64,
    uses: u64,
}

impl Cache {
    /// Returns the length of the prompt's cached prefix in tokens, and caches the whole prompt.
    fn read(&mut self, prompt: &Prompt) -> u32 {
        let known = prompt.prefixes.iter().take_while(|(hash, _)| self.held.contains_key(hash)).count();
        let cached = known.checked_sub(1).map_or(0, |last| prompt.prefixes[last].1);
        // Insert the longest prefix first, so that short prefixes, which other prompts share, are evicted last.
        let before = |at: usize| at.checked_sub(1).map_or(0, |at| prompt.prefixes[at].1);
        for (at, (hash, length)) in prompt.prefixes.iter().enumerate().rev() {
            self.hold(*hash, length - before(at));
        }
        while self.tokens > CACHE {
            let Some((_, hash)) = self.by_use.pop_first() else { break };
            self.tokens -= self.held.remove(&hash).map_or(0, |(tokens, _)| u64::from(tokens));
        }
        cached
    }

    fn hold(&mut self, hash: u64, tokens: u32) {
        self.uses += 1;
        if let Some((held, used)) = self.held.insert(hash, (tokens, self.uses)) {
            self.by_use.remove(&used);
            self.tokens -= u64::from(held);
        }
        self.by_use.insert(self.uses, hash);
        self.tokens += u64::from(tokens);
    }
}
