//! Splits a CSV row into fields, with strict quoting rules.
//!
//! A stray quote inside a quoted field is an error, because one missing quote can swallow any number of rows.
//! The `csv` crate is not used because it accepts such input.

/// One field of a row, without its quotes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Field {
    pub text: String,
    /// Whether the field was quoted, in which case surrounding spaces are significant.
    pub quoted: bool,
}

impl Field {
    /// The text, trimmed unless it was quoted.
    pub fn trimmed(&self) -> &str {
        if self.quoted { &self.text } else { self.text.trim() }
    }
}

/// Splits one row, which may span several lines.
#[derive(Debug)]
pub(super) struct Splitter {
    separator: char,
    plain_quotes: bool,
    state: State,
    field: Field,
    fields: Vec<Field>,
    line: u64,
    /// The line within the row, counted from 1, on which the last quoted field was opened.
    pub opened_on_line: u64,
    /// Set if text follows a closing quote.
    pub stray_quote: Option<StrayQuote>,
}

/// The location of a closing quote that is followed by text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StrayQuote {
    /// On the line on which the field was opened. The end of the row is still known.
    SameLine,
    /// On a later line. The quote may really open another field, so the row boundaries are unknown.
    LaterLine,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Before a field, or in its leading spaces.
    Start,
    Text,
    Quoted,
    /// After a quote in a quoted field: either the closing quote or the first half of `""`.
    Quote,
    /// In the spaces after a quoted field.
    End,
}

impl Splitter {
    pub fn new(separator: char, plain_quotes: bool) -> Splitter {
        let field = Field::default();
        let fields = Vec::new();
        Splitter {
            separator,
            plain_quotes,
            state: State::Start,
            field,
            fields,
            line: 0,
            opened_on_line: 0,
            stray_quote: None,
        }
    }

    /// Consumes a line, including its terminator. Returns whether the row continues on the next line.
    pub fn take(&mut self, line: &str) -> bool {
        self.line += 1;
        for char in line.chars() {
            self.state = match (self.state, char) {
                (State::Quoted, '"') => State::Quote,
                (State::Quoted, _) => self.add(char, State::Quoted),
                (State::Quote, '"') => self.add(char, State::Quoted),
                (_, '\n' | '\r') => break,
                (_, char) if char == self.separator => self.end_field(),
                (State::Start, '"') if !self.plain_quotes => {
                    self.opened_on_line = self.line;
                    self.field = Field { text: String::new(), quoted: true };
                    State::Quoted
                }
                (State::Start, ' ') => self.add(char, State::Start),
                (State::Start | State::Text, _) => self.add(char, State::Text),
                (State::Quote | State::End, ' ') => State::End,
                (State::Quote | State::End, _) => {
                    let is_same =
                        self.opened_on_line == self.line && self.stray_quote != Some(StrayQuote::LaterLine);
                    self.stray_quote =
                        Some(if is_same { StrayQuote::SameLine } else { StrayQuote::LaterLine });
                    self.add(char, State::Text)
                }
            };
        }
        self.state == State::Quoted
    }

    /// Finishes the row and returns its fields.
    pub fn end(mut self) -> Vec<Field> {
        self.end_field();
        self.fields
    }

    fn add(&mut self, char: char, state: State) -> State {
        self.field.text.push(char);
        state
    }

    fn end_field(&mut self) -> State {
        self.fields.push(std::mem::take(&mut self.field));
        State::Start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> (Vec<String>, Option<StrayQuote>) {
        let mut splitter = Splitter::new(',', false);
        assert!(!splitter.take(line), "{line}");
        let stray_quote = splitter.stray_quote;
        (splitter.end().into_iter().map(|field| field.text).collect(), stray_quote)
    }

    #[test]
    fn fields_are_split_at_separators_outside_quotes() {
        for (line, fields) in [
            ("a,b\n", vec!["a", "b"]),
            ("a,\r\n", vec!["a", ""]),
            ("", vec![""]),
            ("\"a,b\",\"c \"\"d\"\"\"\n", vec!["a,b", "c \"d\""]),
            ("a, \"b,c\" ,d", vec!["a", "b,c", "d"]),
            ("5\" pipe, x ", vec!["5\" pipe", " x "]),
        ] {
            assert_eq!(split(line), (fields.into_iter().map(str::to_owned).collect(), None), "{line}");
        }
    }

    #[test]
    fn text_after_a_closing_quote_is_detected() {
        assert_eq!(split("a,\"the 12\" model\n").1, Some(StrayQuote::SameLine));
        assert_eq!(split("a,\"b\" \"c\"\n").1, Some(StrayQuote::SameLine));
        let mut splitter = Splitter::new(',', false);
        assert!(splitter.take("\"a\",\"open\n") && !splitter.take("\"b\",\"c\"\n"));
        assert_eq!((splitter.stray_quote, splitter.opened_on_line), (Some(StrayQuote::LaterLine), 2));
    }

    #[test]
    fn quoted_field_may_span_lines() {
        let mut splitter = Splitter::new(';', false);
        assert!(splitter.take("a;\"two\r\n"));
        assert!(!splitter.take("lines\";b\n"));
        assert_eq!(splitter.end()[1], Field { text: "two\r\nlines".to_owned(), quoted: true });
        assert!(!Splitter::new('\t', true).take("a\t\"the 12\n"), "plain quotes do not open a field");
    }
}
