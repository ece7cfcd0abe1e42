//! Collects the violations of one guarantee.

/// The number of violations that are described. The rest are only counted.
const EXAMPLES: usize = 5;

/// Counts violations and keeps the first few as examples.
#[derive(Clone, Debug, Default)]
pub struct Violations {
    count: u64,
    examples: Vec<String>,
}

impl Violations {
    /// Records a violation.
    pub fn add(&mut self, example: impl FnOnce() -> String) {
        self.count += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(example());
        }
    }

    /// Checks that there was no violation.
    ///
    /// # Errors
    /// Returns the count and the examples.
    pub fn verdict(&self) -> Result<(), String> {
        if self.count == 0 {
            return Ok(());
        }
        Err(format!("{} times\n  {}", self.count, self.examples.join("\n  ")))
    }
}
