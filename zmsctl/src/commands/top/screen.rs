//! The live tables in a terminal.

use ratatui::{
    Frame,
    crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers},
    layout::{Constraint, Layout, Rect},
    style::{Style, Stylize},
    text::{Line, Text},
    widgets::{Row, Table},
};
use serde_json::Value;

use super::{
    layout::{Column, fit, shorten},
    table::{Direction, GROUP_COLUMNS, Sort, TOPIC_COLUMNS, Tables},
};
use crate::output::{
    text::{counted, visible},
    view::cell,
};

/// What the operator has chosen.
#[derive(Debug, Default)]
pub(super) struct Screen {
    pub(super) sort: Sort,
    pub(super) direction: Direction,
    pub(super) filter: String,
    /// Keys go to the filter.
    is_typing: bool,
    /// Rows left out at the top.
    skipped: usize,
}

/// What a key asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wish {
    Draw,
    End,
}

const HELP: &str = "q quit   s sort by the next column   r reverse   / filter   ↑ ↓ scroll";

impl Screen {
    pub(super) fn new(sort: Sort, filter: &str) -> Self {
        Self { sort, filter: filter.to_owned(), ..Self::default() }
    }

    pub(super) fn handle(&mut self, event: &Event) -> Wish {
        let Event::Key(KeyEvent { code, modifiers, kind: KeyEventKind::Press, .. }) = event else {
            return Wish::Draw;
        };
        if *code == KeyCode::Char('c') && modifiers.contains(KeyModifiers::CONTROL) {
            return Wish::End;
        }
        if self.is_typing {
            self.type_in(*code);
            return Wish::Draw;
        }
        match code {
            KeyCode::Char('q') | KeyCode::Esc => return Wish::End,
            KeyCode::Char('s') => self.sort = self.sort.next(),
            KeyCode::Char('r') => self.direction = self.direction.other(),
            KeyCode::Char('/') => self.is_typing = true,
            KeyCode::Down | KeyCode::Char('j') => self.skipped += 1,
            KeyCode::Up | KeyCode::Char('k') => self.skipped = self.skipped.saturating_sub(1),
            KeyCode::PageDown => self.skipped += 10,
            KeyCode::PageUp => self.skipped = self.skipped.saturating_sub(10),
            KeyCode::Home => self.skipped = 0,
            _ => {}
        }
        Wish::Draw
    }

    fn type_in(&mut self, code: KeyCode) {
        match code {
            KeyCode::Char(char) => self.filter.push(char),
            KeyCode::Backspace => {
                self.filter.pop();
            }
            KeyCode::Esc => {
                self.filter.clear();
                self.is_typing = false;
            }
            KeyCode::Enter => self.is_typing = false,
            _ => {}
        }
    }

    /// `about`: where this is, and when.
    pub(super) fn draw(&mut self, frame: &mut Frame<'_>, tables: &Tables, about: &str) {
        let longest = tables.topics.len().max(tables.groups.len());
        self.skipped = self.skipped.min(longest.saturating_sub(1));
        let topics = u16::try_from(tables.topics.len()).unwrap_or(u16::MAX).saturating_add(2);
        let problems: Vec<_> =
            tables.problems.iter().chain(tables.offset_problems.values().take(3)).collect();
        let head = u16::try_from(problems.len().max(1) + 1).unwrap_or(u16::MAX);
        // The topics' table is no higher than it has to be, and leaves half of the screen to the groups.
        let most = frame.area().height.saturating_sub(head).saturating_sub(1) / 2;
        let [head, above, below, foot] = Layout::vertical([
            Constraint::Length(head),
            Constraint::Length(topics.min(most)),
            Constraint::Fill(1),
            Constraint::Length(1),
        ])
        .areas(frame.area());
        let counts = [(tables.topics.len(), "topic"), (tables.groups.len(), "group")];
        let counts = counts.map(|(count, what)| counted(count as u64, what)).join(", ");
        let problems = problems.iter().map(|problem| Line::from(visible(problem)).red());
        let heading = Line::from(format!("zmsctl top   {about}   {counts}")).bold();
        frame.render_widget([heading].into_iter().chain(problems).collect::<Text<'_>>(), head);
        self.table(frame, above, TOPIC_COLUMNS, &tables.topics);
        self.table(frame, below, GROUP_COLUMNS, &tables.groups);
        let foot_line = match (self.is_typing, self.filter.as_str()) {
            (true, filter) => format!("only names with: {filter}_   Enter keep   Esc all"),
            (false, "") => HELP.to_owned(),
            (false, filter) => format!("{HELP}   only: {filter}"),
        };
        frame.render_widget(Line::from(foot_line).dim(), foot);
    }

    fn table(&self, frame: &mut Frame<'_>, area: Rect, columns: &[&str], rows: &[Value]) {
        let columns = fit(columns, rows, self.sort.column(), area.width.into());
        let text = |row: &Value, column: &Column<'_>| shorten(cell(&row[column.field]), column.width);
        let heading = columns.iter().enumerate().map(|(index, column)| {
            let decides = column.field == self.sort.column() || (self.sort == Sort::Name && index == 0);
            let arrow = match (decides, self.direction) {
                (false, _) => "",
                (true, Direction::Usual) => "▼",
                (true, Direction::Reversed) => "▲",
            };
            Line::from(format!("{}{arrow}", column.field.to_uppercase())).alignment(alignment(index))
        });
        let shown = rows.iter().skip(self.skipped).take(area.height.into()).map(|row| {
            let cells = columns.iter().enumerate();
            let cells =
                cells.map(|(index, column)| Line::from(text(row, column)).alignment(alignment(index)));
            let has_trouble = row["failures"].as_f64().is_some_and(|failures| failures > 0.0);
            Row::new(cells).style(if has_trouble { Style::new().red() } else { Style::new() })
        });
        let widths = columns.iter().map(|column| u16::try_from(column.width).unwrap_or(u16::MAX));
        let table =
            Table::new(shown, widths).header(Row::new(heading).style(Style::new().bold().underlined()));
        frame.render_widget(table, area);
    }
}

/// Names to the left, numbers to the right.
fn alignment(column: usize) -> ratatui::layout::Alignment {
    if column < 2 { ratatui::layout::Alignment::Left } else { ratatui::layout::Alignment::Right }
}

#[cfg(test)]
mod tests {
    use ratatui::{Terminal, backend::TestBackend};
    use serde_json::json;

    use super::*;

    fn press(screen: &mut Screen, keys: &str) -> Wish {
        let mut wish = Wish::Draw;
        for key in keys.chars() {
            let code = if key == '\n' { KeyCode::Enter } else { KeyCode::Char(key) };
            wish = screen.handle(&Event::Key(code.into()));
        }
        wish
    }

    fn shown(screen: &mut Screen, tables: &Tables) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(100, 12)).unwrap();
        terminal.draw(|frame| screen.draw(frame, tables, "zk1:2181")).unwrap();
        let buffer = terminal.backend().buffer();
        let line = |cells: &[ratatui::buffer::Cell]| {
            let text: String = cells.iter().map(ratatui::buffer::Cell::symbol).collect();
            text.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        buffer.content.chunks(100).map(line).collect()
    }

    #[test]
    fn both_tables_are_drawn_with_what_they_are_sorted_by() {
        let row = |kind: &str, name: &str| {
            json!({ kind: name, "cluster": "a", "instances": 2, "rate": 12.5, "failures": 0.0, "p50Ms": 1.0,
                "p99Ms": 3.0, "maxMs": 9.0, "lag": 42, "source": "clients" })
        };
        let tables = Tables {
            topics: vec![row("topic", "orders")],
            groups: vec![row("group", "billing"), row("group", "audit\u{1b}")],
            problems: vec!["lag is not known".to_owned()],
            ..Tables::default()
        };
        let mut screen = Screen::default();
        let lines = shown(&mut screen, &tables);
        assert_eq!(lines[0], "zmsctl top zk1:2181 1 topic, 2 groups");
        assert_eq!(lines[1], "lag is not known");
        assert_eq!(lines[2], "TOPIC CLUSTER INSTANCES RATE▼ SOURCE FAILURES P50MS P99MS MAXMS");
        assert_eq!(lines[3], "orders a 2 12.5 clients 0.0 1.0 3.0 9.0");
        assert_eq!(lines[6], "billing a 2 12.5 clients 0.0 1.0 3.0 9.0 42");
        assert!(lines[7].starts_with("audit\u{FFFD} a"), "{lines:?}");
        assert!(lines[11].starts_with("q quit"));
        press(&mut screen, "sssr");
        screen.handle(&Event::Key(KeyCode::Down.into()));
        let lines = shown(&mut screen, &tables);
        assert!(lines[5].ends_with("LAG▲") && lines[6].starts_with("audit"), "{lines:?}");
    }

    #[test]
    fn keys_choose_filter_and_end() {
        let mut screen = Screen::default();
        assert_eq!(press(&mut screen, "/quick\n"), Wish::Draw);
        assert_eq!(screen.filter, "quick");
        assert_eq!(press(&mut screen, "q"), Wish::End);
    }
}
