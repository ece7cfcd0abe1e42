//! Searches, sorts and pages a table, so that the browser never receives all of its rows.

use std::cmp::Ordering;

use serde_json::{Map, Value};

const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1000;

/// A row whose fields come from several collectors. The first object that has a field provides it.
pub(super) struct Row<'a>(pub(super) [Option<&'a Value>; 3]);

impl<'a> Row<'a> {
    pub(super) fn plain(row: &'a Value) -> Self {
        Self([Some(row), None, None])
    }

    pub(super) fn get(&self, column: &str) -> &'a Value {
        self.0.iter().flatten().find_map(|fields| fields.get(column)).unwrap_or(&Value::Null)
    }

    /// The column's text, or each of its texts.
    fn texts(&self, column: &str) -> impl Iterator<Item = &'a str> {
        let value = self.get(column);
        value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
    }
}

/// The parameters of a request for a table.
#[derive(Debug)]
pub(super) struct Query {
    columns: &'static [&'static str],
    /// In lower case. A row matches if it contains each of them.
    words: Vec<String>,
    /// Columns with the exact text that they must have.
    filters: Vec<(&'static str, String)>,
    sort: Option<&'static str>,
    is_descending: bool,
    pub(super) offset: usize,
    limit: usize,
}

impl Query {
    pub(super) fn parse(query: &str, columns: &'static [&'static str]) -> Result<Self, String> {
        let column = |name: &str| columns.iter().copied().find(|column| *column == name);
        let known = || columns.join(", ");
        let (words, filters) = Default::default();
        let mut parsed = Self {
            columns,
            words,
            filters,
            sort: None,
            is_descending: false,
            offset: 0,
            limit: DEFAULT_LIMIT,
        };
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*name {
                "q" => parsed.words = value.split_whitespace().take(10).map(str::to_lowercase).collect(),
                "sort" => {
                    let descending = value.strip_prefix('-');
                    let sort = column(descending.unwrap_or(&value));
                    parsed.sort = Some(sort.ok_or_else(|| format!("sort: expected one of {}", known()))?);
                    parsed.is_descending = descending.is_some();
                }
                "offset" => parsed.offset = value.parse().map_err(|_| "offset: expected a number")?,
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| *limit <= MAX_LIMIT);
                    parsed.limit =
                        limit.ok_or_else(|| format!("limit: expected a number up to {MAX_LIMIT}"))?;
                }
                name => {
                    let unknown =
                        || format!("unknown parameter {name}; expected q, sort, offset, limit, {}", known());
                    let column = column(name).ok_or_else(unknown)?;
                    parsed.filters.retain(|(other, _)| *other != column);
                    parsed.filters.push((column, value.into_owned()));
                }
            }
        }
        Ok(parsed)
    }

    /// Returns the number of matching rows, and the requested page of them. Equal rows keep their order.
    pub(super) fn select<'a>(&self, rows: impl Iterator<Item = Row<'a>>) -> (usize, Vec<Value>) {
        let key = |row: &Row<'a>| self.sort.map_or(&Value::Null, |column| row.get(column));
        let mut rows: Vec<_> = rows.filter(|row| self.matches(row)).map(|row| (key(&row), row)).collect();
        rows.sort_by(|(one, _), (other, _)| self.order(one, other));
        let page = rows.iter().skip(self.offset).take(self.limit).map(|(_, row)| {
            let fields = self.columns.iter().map(|column| ((*column).to_owned(), row.get(column).clone()));
            Value::Object(fields.collect::<Map<_, _>>())
        });
        (rows.len(), page.collect())
    }

    fn matches(&self, row: &Row<'_>) -> bool {
        let contains = |word: &String| {
            let mut texts = self.columns.iter().flat_map(|column| row.texts(column));
            texts.any(|text| text.to_lowercase().contains(word))
        };
        self.filters.iter().all(|(column, wanted)| row.texts(column).any(|text| text == wanted))
            && self.words.iter().all(contains)
    }

    /// Unknown values come last in both directions.
    fn order(&self, one: &Value, other: &Value) -> Ordering {
        let number = |value: &Value| value.as_f64().unwrap_or(0.0);
        let order = number(one).total_cmp(&number(other)).then_with(|| one.as_str().cmp(&other.as_str()));
        one.is_null().cmp(&other.is_null()).then(if self.is_descending { order.reverse() } else { order })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const COLUMNS: &[&str] = &["group", "topics", "lag"];

    fn select(query: &str) -> (usize, String) {
        let rows = [
            json!({ "group": "audit", "topics": ["orders", "refunds"], "lag": null }),
            json!({ "group": "Billing", "topics": ["orders"], "lag": 9 }),
            json!({ "group": "mail", "topics": ["orders-eu"], "lag": 10 }),
        ];
        let (matched, page) = Query::parse(query, COLUMNS).unwrap().select(rows.iter().map(Row::plain));
        (matched, page.iter().map(|row| row["group"].as_str().unwrap()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn rows_are_filtered_sorted_and_paged() {
        for (query, matched, page) in [
            ("", 3, "audit Billing mail"),
            ("sort=lag", 3, "Billing mail audit"),
            ("sort=-lag", 3, "mail Billing audit"),
            ("sort=-lag&offset=1&limit=1", 3, "Billing"),
            ("offset=99", 3, ""),
            ("q=bILL", 1, "Billing"),
            ("q=order+ref", 1, "audit"),
            ("topics=orders", 2, "audit Billing"),
        ] {
            assert_eq!(select(query), (matched, page.to_owned()), "{query}");
        }
    }

    #[test]
    fn invalid_parameters_are_named() {
        for (query, words) in [
            ("sort=size", "sort: expected one of group, topics, lag"),
            ("limit=1001", "limit: expected"),
            ("offset=-1", "offset: expected"),
            ("grup=a", "unknown parameter grup"),
        ] {
            assert!(Query::parse(query, COLUMNS).unwrap_err().starts_with(words), "{query}");
        }
    }
}
