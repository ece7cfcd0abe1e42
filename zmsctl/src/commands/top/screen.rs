//! The live tables in a terminal.

use ratatui::{
    Frame,
    crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers},
    layout::{Alignment, Constraint, Layout, Rect},
    style::{Style, Stylize},
    text::{Line, Text},
    widgets::{Row, Table},
};
use serde_json::Value;

use super::{
    layout::{Column, fit, shorten},
    table::{GROUP_COLUMNS, Sort, TOPIC_COLUMNS, Tables},
};
use crate::{
    output::view::cell,
    text::{plural, sanitize},
};

/// The state of the interactive view.
#[derive(Debug, Default)]
pub(super) struct Screen {
    pub(super) sort: Sort,
    pub(super) is_reversed: bool,
    pub(crate) filter: String,
    /// Key presses edit the filter.
    is_editing_filter: bool,
    /// The scroll offset, in rows.
    scroll: usize,
}

/// The effect of a key press.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeyAction {
    Draw,
    Quit,
}

const HELP: &str = "q quit   s sort by the next column   r reverse   / filter   ↑ ↓ scroll";

impl Screen {
    pub(crate) fn new(sort: Sort, filter: &str) -> Self {
        Self { sort, filter: filter.to_owned(), ..Self::default() }
    }

    pub(super) fn handle(&mut self, event: &Event) -> KeyAction {
        let Event::Key(KeyEvent { code, modifiers, kind: KeyEventKind::Press, .. }) = event else {
            return KeyAction::Draw;
        };
        if *code == KeyCode::Char('c') && modifiers.contains(KeyModifiers::CONTROL) {
            return KeyAction::Quit;
        }
        if self.is_editing_filter {
            self.edit_filter(*code);
            return KeyAction::Draw;
        }
        match code {
            KeyCode::Char('q') | KeyCode::Esc => return KeyAction::Quit,
            KeyCode::Char('s') => self.sort = self.sort.next(),
            KeyCode::Char('r') => self.is_reversed = !self.is_reversed,
            KeyCode::Char('/') => self.is_editing_filter = true,
            KeyCode::Down | KeyCode::Char('j') => self.scroll += 1,
            KeyCode::Up | KeyCode::Char('k') => self.scroll = self.scroll.saturating_sub(1),
            KeyCode::PageDown => self.scroll += 10,
            KeyCode::PageUp => self.scroll = self.scroll.saturating_sub(10),
            KeyCode::Home => self.scroll = 0,
            _ => {}
        }
        KeyAction::Draw
    }

    fn edit_filter(&mut self, code: KeyCode) {
        match code {
            KeyCode::Char(char) => self.filter.push(char),
            KeyCode::Backspace => {
                self.filter.pop();
            }
            KeyCode::Esc => {
                self.filter.clear();
                self.is_editing_filter = false;
            }
            KeyCode::Enter => self.is_editing_filter = false,
            _ => {}
        }
    }

    /// Draws both tables. `address` is that of the registry.
    pub(super) fn draw(&mut self, frame: &mut Frame<'_>, tables: &Tables, address: &str) {
        let longest = tables.topics.len().max(tables.groups.len());
        self.scroll = self.scroll.min(longest.saturating_sub(1));
        let topics = u16::try_from(tables.topics.len()).unwrap_or(u16::MAX).saturating_add(2);
        let problems: Vec<_> =
            tables.problems.iter().chain(tables.offset_problems.values().take(3)).collect();
        let head = u16::try_from(problems.len().max(1) + 1).unwrap_or(u16::MAX);
        // The topic table takes at most half of the screen.
        let max_height = frame.area().height.saturating_sub(head).saturating_sub(1) / 2;
        let [head, above, below, foot] = Layout::vertical([
            Constraint::Length(head),
            Constraint::Length(topics.min(max_height)),
            Constraint::Fill(1),
            Constraint::Length(1),
        ])
        .areas(frame.area());
        let counts = [(tables.topics.len(), "topic"), (tables.groups.len(), "group")];
        let counts = counts.map(|(count, what)| plural(count as u64, what)).join(", ");
        let problems = problems.iter().map(|problem| Line::from(sanitize(problem)).red());
        let heading = Line::from(format!("zmsctl top   {address}   {counts}")).bold();
        frame.render_widget([heading].into_iter().chain(problems).collect::<Text<'_>>(), head);
        self.table(frame, above, TOPIC_COLUMNS, &tables.topics);
        self.table(frame, below, GROUP_COLUMNS, &tables.groups);
        let foot_line = match (self.is_editing_filter, self.filter.as_str()) {
            (true, filter) => format!("filter: {filter}_   Enter apply   Esc clear"),
            (false, "") => HELP.to_owned(),
            (false, filter) => format!("{HELP}   filter: {filter}"),
        };
        frame.render_widget(Line::from(foot_line).dim(), foot);
    }

    fn table(&self, frame: &mut Frame<'_>, area: Rect, columns: &[&str], rows: &[Value]) {
        let columns = fit(columns, rows, self.sort.column(), area.width.into());
        let text = |row: &Value, column: &Column<'_>| shorten(cell(&row[column.field]), column.width);
        let heading = columns.iter().enumerate().map(|(index, column)| {
            let is_sort_column =
                column.field == self.sort.column() || (self.sort == Sort::Name && index == 0);
            let arrow = match (is_sort_column, self.is_reversed) {
                (false, _) => "",
                (true, false) => "▼",
                (true, true) => "▲",
            };
            Line::from(format!("{}{arrow}", column.field.to_uppercase())).alignment(alignment(index))
        });
        let shown = rows.iter().skip(self.scroll).take(area.height.into()).map(|row| {
            let cells = columns.iter().enumerate();
            let cells =
                cells.map(|(index, column)| Line::from(text(row, column)).alignment(alignment(index)));
            let has_failures = row["failures"].as_f64().is_some_and(|failures| failures > 0.0);
            Row::new(cells).style(if has_failures { Style::new().red() } else { Style::new() })
        });
        let widths = columns.iter().map(|column| u16::try_from(column.width).unwrap_or(u16::MAX));
        let table =
            Table::new(shown, widths).header(Row::new(heading).style(Style::new().bold().underlined()));
        frame.render_widget(table, area);
    }
}

/// Names are left-aligned, and numbers right-aligned.
fn alignment(column: usize) -> Alignment {
    if column < 2 { Alignment::Left } else { Alignment::Right }
}

#[cfg(test)]
mod tests {
    use ratatui::{Terminal, backend::TestBackend};
    use serde_json::json;

    use super::*;

    fn press(screen: &mut Screen, keys: &str) -> KeyAction {
        let mut action = KeyAction::Draw;
        for key in keys.chars() {
            let code = if key == '\n' { KeyCode::Enter } else { KeyCode::Char(key) };
            action = screen.handle(&Event::Key(code.into()));
        }
        action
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
    fn draws_both_tables_and_marks_the_sort_column() {
        let row = |kind: &str, name: &str| {
            json!({ kind: name, "cluster": "a", "instances": 2, "rate": 12.5, "failures": 0.0, "p50Ms": 1.0,
                "p99Ms": 3.0, "maxMs": 9.0, "lag": 42, "source": "clients" })
        };
        let tables = Tables {
            topics: vec![row("topic", "orders")],
            groups: vec![row("group", "billing"), row("group", "audit\u{1b}")],
            problems: vec!["lag is unavailable".to_owned()],
            ..Tables::default()
        };
        let mut screen = Screen::default();
        let lines = shown(&mut screen, &tables);
        assert_eq!(lines[0], "zmsctl top zk1:2181 1 topic, 2 groups");
        assert_eq!(lines[1], "lag is unavailable");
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
    fn keys_edit_the_filter_and_quit() {
        let mut screen = Screen::default();
        assert_eq!(press(&mut screen, "/quick\n"), KeyAction::Draw);
        assert_eq!(screen.filter, "quick");
        assert_eq!(press(&mut screen, "q"), KeyAction::Quit);
    }
}
