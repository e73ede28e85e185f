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
pub(super) struct Cutter {
    separator: char,
    plain_quotes: bool,
    place: In,
    field: Field,
    fields: Vec<Field>,
    line: u64,
    /// The line within the row, counted from 1, on which the last quoted field was opened.
    pub opened_in: u64,
    /// Set if text follows a closing quote.
    pub torn: Option<Torn>,
}

/// The location of a closing quote that is followed by text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Torn {
    /// On the line on which the field was opened. The end of the row is still known.
    SameLine,
    /// On a later line. The quote may really open another field, so the row boundaries are unknown.
    LaterLine,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum In {
    /// Before a field, or in its leading spaces.
    Start,
    Text,
    Quotes,
    /// After a quote in a quoted field: either the closing quote or the first half of `""`.
    Mark,
    /// In the spaces after a quoted field.
    End,
}

impl Cutter {
    pub fn new(separator: char, plain_quotes: bool) -> Cutter {
        let (field, fields) = (Field::default(), Vec::new());
        Cutter { separator, plain_quotes, place: In::Start, field, fields, line: 0, opened_in: 0, torn: None }
    }

    /// Consumes a line, including its terminator. Returns whether the row continues on the next line.
    pub fn take(&mut self, line: &str) -> bool {
        self.line += 1;
        for char in line.chars() {
            self.place = match (self.place, char) {
                (In::Quotes, '"') => In::Mark,
                (In::Quotes, _) => self.add(char, In::Quotes),
                (In::Mark, '"') => self.add(char, In::Quotes),
                (_, '\n' | '\r') => break,
                (_, char) if char == self.separator => self.end_field(),
                (In::Start, '"') if !self.plain_quotes => {
                    self.opened_in = self.line;
                    self.field = Field { text: String::new(), quoted: true };
                    In::Quotes
                }
                (In::Start, ' ') => self.add(char, In::Start),
                (In::Start | In::Text, _) => self.add(char, In::Text),
                (In::Mark | In::End, ' ') => In::End,
                (In::Mark | In::End, _) => {
                    let is_same = self.opened_in == self.line && self.torn != Some(Torn::LaterLine);
                    self.torn = Some(if is_same { Torn::SameLine } else { Torn::LaterLine });
                    self.add(char, In::Text)
                }
            };
        }
        self.place == In::Quotes
    }

    /// Finishes the row and returns its fields.
    pub fn end(mut self) -> Vec<Field> {
        self.end_field();
        self.fields
    }

    fn add(&mut self, char: char, place: In) -> In {
        self.field.text.push(char);
        place
    }

    fn end_field(&mut self) -> In {
        self.fields.push(std::mem::take(&mut self.field));
        In::Start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(line: &str) -> (Vec<String>, Option<Torn>) {
        let mut cutter = Cutter::new(',', false);
        assert!(!cutter.take(line), "{line}");
        let torn = cutter.torn;
        (cutter.end().into_iter().map(|field| field.text).collect(), torn)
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
            assert_eq!(cut(line), (fields.into_iter().map(str::to_owned).collect(), None), "{line}");
        }
    }

    #[test]
    fn text_after_a_closing_quote_is_detected() {
        assert_eq!(cut("a,\"the 12\" model\n").1, Some(Torn::SameLine));
        assert_eq!(cut("a,\"b\" \"c\"\n").1, Some(Torn::SameLine));
        let mut cutter = Cutter::new(',', false);
        assert!(cutter.take("\"a\",\"open\n") && !cutter.take("\"b\",\"c\"\n"));
        assert_eq!((cutter.torn, cutter.opened_in), (Some(Torn::LaterLine), 2));
    }

    #[test]
    fn quoted_field_may_span_lines() {
        let mut cutter = Cutter::new(';', false);
        assert!(cutter.take("a;\"two\r\n"));
        assert!(!cutter.take("lines\";b\n"));
        assert_eq!(cutter.end()[1], Field { text: "two\r\nlines".to_owned(), quoted: true });
        assert!(!Cutter::new('\t', true).take("a\t\"the 12\n"), "plain quotes do not open a field");
    }
}
