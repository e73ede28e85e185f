//! A row's text, cut into fields. Who keeps to the rules for quotation marks is read, and nobody else: a mark amid a quoted
//! field is an error, not text, since one forgotten mark can hide any number of rows.
//!
//! (That is why the csv crate is not here: it takes whatever comes.)

/// A field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Field {
    pub text: String,
    /// It stood in quotation marks, so that spaces around its text belong to it.
    pub quoted: bool,
}

impl Field {
    /// The text that was meant: spaces around it are seldom.
    pub fn trimmed(&self) -> &str {
        if self.quoted { &self.text } else { self.text.trim() }
    }
}

/// Cuts one row, which may have several lines.
#[derive(Debug)]
pub(super) struct Cutter {
    separator: char,
    plain_quotes: bool,
    place: In,
    field: Field,
    fields: Vec<Field>,
    line: u64,
    /// The line, of the row's, in which the last quotation mark opened a field.
    pub opened_in: u64,
    /// Text follows the mark that should close a quoted field.
    pub torn: Option<Torn>,
}

/// Where the mark stands that text follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Torn {
    /// In the line in which its field was opened: the rest of the row is sure.
    SameLine,
    /// Further on: it may open a field, and nothing is sure.
    LaterLine,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum In {
    /// Before a field, or in the spaces that begin it.
    Start,
    Text,
    Quotes,
    /// After a mark in quotes: the field's end, or the first half of a mark that is text.
    Mark,
    /// In the spaces after a quoted field.
    End,
}

impl Cutter {
    pub fn new(separator: char, plain_quotes: bool) -> Cutter {
        let (field, fields) = (Field::default(), Vec::new());
        Cutter { separator, plain_quotes, place: In::Start, field, fields, line: 0, opened_in: 0, torn: None }
    }

    /// Takes a line with its end, and tells whether the row goes on in the next one.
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

    /// The row's fields.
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
    fn fields_are_cut_at_separators_outside_of_quotes() {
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
    fn text_after_a_closing_mark_is_told() {
        assert_eq!(cut("a,\"the 12\" model\n").1, Some(Torn::SameLine));
        assert_eq!(cut("a,\"b\" \"c\"\n").1, Some(Torn::SameLine));
        let mut cutter = Cutter::new(',', false);
        assert!(cutter.take("\"a\",\"open\n") && !cutter.take("\"b\",\"c\"\n"));
        assert_eq!((cutter.torn, cutter.opened_in), (Some(Torn::LaterLine), 2));
    }

    #[test]
    fn a_quoted_field_may_have_several_lines() {
        let mut cutter = Cutter::new(';', false);
        assert!(cutter.take("a;\"two\r\n"));
        assert!(!cutter.take("lines\";b\n"));
        assert_eq!(cutter.end()[1], Field { text: "two\r\nlines".to_owned(), quoted: true });
        assert!(!Cutter::new('\t', true).take("a\t\"the 12\n"), "plain quotes open nothing");
    }
}
