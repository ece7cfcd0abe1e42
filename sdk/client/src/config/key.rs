//! Declarations of configuration keys: name, accepted values and setter.

use std::{ops::RangeInclusive, time::Duration};

use zms_core::metadata::input;

/// A setting of `T` that can be set from a file or the environment.
pub(crate) struct Key<T> {
    pub(crate) name: &'static str,
    kind: ValueType<T>,
    /// Overrides the derived name of the environment variable.
    variable: Option<&'static str>,
    /// Whether errors must hide the value.
    pub(super) is_secret: bool,
    /// The Cargo feature that the setting requires.
    pub(super) feature: Option<Feature>,
}

/// A Cargo feature, and whether it is enabled in this build.
#[derive(Clone, Copy)]
pub(crate) struct Feature {
    pub(crate) name: &'static str,
    pub(crate) is_built: bool,
}

impl Feature {
    /// Returns the error message for a missing feature.
    pub(crate) fn missing_message(name: &str) -> String {
        format!("this program was built without the feature {name}")
    }
}

/// The type of a value, its inclusive range and its setter.
enum ValueType<T> {
    Text(&'static str, fn(T, &str) -> Option<T>),
    Flag(fn(T, bool) -> T),
    Count(u64, u64, fn(T, u64) -> T),
    Size(usize, usize, fn(T, usize) -> T),
    Time(Duration, Duration, fn(T, Duration) -> T),
}

impl<T: Clone> Key<T> {
    const fn new(name: &'static str, kind: ValueType<T>) -> Self {
        Self { name, kind, variable: None, is_secret: false, feature: None }
    }

    /// Declares a text setting. `set` returns `None` for an invalid value, and `expected` describes the valid ones.
    pub(crate) const fn text(
        name: &'static str,
        expected: &'static str,
        set: fn(T, &str) -> Option<T>,
    ) -> Self {
        Self::new(name, ValueType::Text(expected, set))
    }

    pub(crate) const fn flag(name: &'static str, set: fn(T, bool) -> T) -> Self {
        Self::new(name, ValueType::Flag(set))
    }

    pub(crate) const fn count(name: &'static str, range: RangeInclusive<u64>, set: fn(T, u64) -> T) -> Self {
        Self::new(name, ValueType::Count(*range.start(), *range.end(), set))
    }

    pub(crate) const fn size(
        name: &'static str,
        range: RangeInclusive<usize>,
        set: fn(T, usize) -> T,
    ) -> Self {
        Self::new(name, ValueType::Size(*range.start(), *range.end(), set))
    }

    pub(crate) const fn time(
        name: &'static str,
        range: RangeInclusive<Duration>,
        set: fn(T, Duration) -> T,
    ) -> Self {
        Self::new(name, ValueType::Time(*range.start(), *range.end(), set))
    }

    /// Sets the name of the environment variable.
    pub(crate) const fn variable_named(self, name: &'static str) -> Self {
        Self { variable: Some(name), ..self }
    }

    /// Hides the value in errors.
    pub(crate) const fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }

    /// Makes the setting require a Cargo feature.
    pub(crate) const fn with(self, feature: Feature) -> Self {
        Self { feature: Some(feature), ..self }
    }

    /// Returns the name of the environment variable.
    pub(super) fn variable(&self, section: &[&str]) -> String {
        let derived = || {
            let parts = section.iter().copied().chain([self.name]);
            parts.fold("ZMS".to_owned(), |name, part| name + "_" + &part.to_uppercase())
        };
        self.variable.map_or_else(derived, ToOwned::to_owned)
    }

    /// Applies `value` to `target`. The error describes the accepted values.
    pub(super) fn apply(&self, target: &mut T, value: &str) -> Result<(), String> {
        let changed = match &self.kind {
            ValueType::Text(_, set) => set(target.clone(), value),
            ValueType::Flag(set) => input::flag(value).map(|flag| set(target.clone(), flag)),
            ValueType::Count(min, max, set) => {
                let count = input::count(value).filter(|count| (min..=max).contains(&count));
                count.map(|count| set(target.clone(), count))
            }
            ValueType::Size(min, max, set) => {
                let size = input::size(value).and_then(|size| usize::try_from(size).ok());
                size.filter(|size| (min..=max).contains(&size)).map(|size| set(target.clone(), size))
            }
            ValueType::Time(min, max, set) => {
                let time = input::duration(value).filter(|time| (min..=max).contains(&time));
                time.map(|time| set(target.clone(), time))
            }
        };
        *target = changed.ok_or_else(|| self.expected())?;
        Ok(())
    }

    fn expected(&self) -> String {
        match self.kind {
            ValueType::Text(expected, _) => expected.to_owned(),
            ValueType::Flag(_) => "true or false".to_owned(),
            ValueType::Count(min, max, _) => format!("a number from {min} to {max}"),
            ValueType::Size(min, max, _) => {
                let [min, max] = [min, max].map(|bytes| input::format_size(bytes as u64));
                format!("a size such as 512KiB or 32MiB, from {min} to {max}")
            }
            ValueType::Time(min, max, _) => {
                format!("a duration such as 20ms, 5s or 2m, from {} to {}", time(min), time(max))
            }
        }
    }
}

fn time(duration: Duration) -> String {
    let text = u64::try_from(duration.as_millis()).ok().and_then(input::format_millis);
    text.unwrap_or_else(|| format!("{duration:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT: Key<u64> = Key::count("count", 1..=100, |_, count| count);
    const SIZE: Key<usize> = Key::size("size", 1024..=3 << 30, |_, size| size);
    const TIME: Key<Duration> =
        Key::time("time", Duration::from_millis(1)..=Duration::from_secs(7_200), |_, time| time);

    #[test]
    fn a_value_in_range_is_applied() {
        let (mut count, mut size, mut time) = (0, 0, Duration::ZERO);
        COUNT.apply(&mut count, "100").unwrap();
        SIZE.apply(&mut size, "32MiB").unwrap();
        TIME.apply(&mut time, "20ms").unwrap();
        assert_eq!((count, size, time), (100, 32 << 20, Duration::from_millis(20)));
    }

    #[test]
    fn an_invalid_value_reports_the_range_and_changes_nothing() {
        let mut count = 7;
        for wrong in ["0", "101", "-1", "many", "", "1.5"] {
            assert_eq!(COUNT.apply(&mut count, wrong).unwrap_err(), "a number from 1 to 100", "{wrong}");
        }
        assert_eq!(count, 7);
        let refused = SIZE.apply(&mut 0, "1023").unwrap_err();
        assert!(refused.ends_with("from 1KiB to 3GiB"), "{refused}");
        for wrong in ["20", "0ms", "3h", "soon"] {
            let refused = TIME.apply(&mut Duration::default(), wrong).unwrap_err();
            assert!(refused.ends_with("from 1ms to 2h"), "{wrong}: {refused}");
        }
    }
}
