//! The structs of the configuration, and the doc comments of their fields.

use crate::source::doc_comment;

pub(super) struct Struct {
    pub(super) doc: Vec<String>,
    pub(super) fields: Vec<Field>,
}

pub(super) struct Field {
    pub(super) name: String,
    rust_type: String,
    doc: Vec<String>,
}

/// A field's doc comment, divided into the text for operators and the sentence with the default.
pub(super) struct Description {
    pub(super) paragraphs: Vec<String>,
    pub(super) default: StatedDefault,
}

/// What a doc comment states about the default.
pub(super) enum StatedDefault {
    Nothing,
    /// `Default 64.`, for the readers of the API documentation. It must agree with the code.
    Literal(String),
    /// `Default: half the cores.` or `Required.`, where no literal would be right.
    Words(String),
}

impl Struct {
    pub(super) fn find(source: &str, name: &str) -> Option<Self> {
        let start = source.find(&format!("struct {name} {{\n"))?;
        let end = start + source[start..].find("\n}")?;
        let line_starts = source[start..end].match_indices('\n').map(|(offset, _)| start + offset + 1);
        let fields = line_starts.filter_map(|offset| Field::at(source, offset)).collect();
        Some(Self { doc: doc_comment(source, start), fields })
    }
}

impl Field {
    /// The field that the line at `offset` declares, if any.
    fn at(source: &str, offset: usize) -> Option<Self> {
        let line = source[offset..].lines().next()?.trim();
        if line.starts_with(['/', '#']) {
            return None;
        }
        let (visibility_and_name, rust_type) = line.strip_suffix(',')?.split_once(": ")?;
        let name = visibility_and_name.rsplit(' ').next()?.to_owned();
        Some(Self { name, rust_type: rust_type.to_owned(), doc: doc_comment(source, offset) })
    }

    /// The type without `Option`.
    pub(super) fn inner_type(&self) -> &str {
        self.rust_type.strip_prefix("Option<").and_then(|rest| rest.strip_suffix('>')).unwrap_or(&self.rust_type)
    }

    pub(super) fn description(&self) -> Description {
        let mut default = StatedDefault::Nothing;
        let mut paragraphs = Vec::new();
        for paragraph in for_operators(&self.doc) {
            // The table's name is in the heading of the setting.
            let is_table = |before: &str| before.starts_with("`[");
            let text = match paragraph.split_once("]` only: ") {
                Some((before, text)) if is_table(before) => capitalized(text),
                _ => paragraph,
            };
            let mut kept = String::new();
            for sentence in text.split_inclusive(". ") {
                match StatedDefault::parse(sentence.trim_end().trim_end_matches('.')) {
                    Some(stated) => default = stated,
                    None => kept.push_str(sentence),
                }
            }
            paragraphs.extend(Some(kept.trim_end().to_owned()).filter(|kept| !kept.is_empty()));
        }
        Description { paragraphs, default }
    }
}

impl StatedDefault {
    fn parse(sentence: &str) -> Option<Self> {
        if sentence == "Required" {
            Some(Self::Words("none; it is required".to_owned()))
        } else if let Some(words) = sentence.strip_prefix("Default: ") {
            Some(Self::Words(words.to_owned()))
        } else {
            sentence.strip_prefix("Default ").map(|literal| Self::Literal(literal.replace(['`', ','], "")))
        }
    }

    /// The default for the page. `in_code` is `None` if the parser leaves the setting unset.
    pub(super) fn resolve(self, in_code: Option<String>) -> Result<String, String> {
        match (self, in_code) {
            (Self::Words(words), _) => Ok(words),
            (Self::Literal(stated), Some(actual)) if stated != actual.replace(',', "") => {
                Err(format!("has the default {actual}, but its doc comment states {stated}"))
            }
            (_, Some(literal)) | (Self::Literal(literal), None) => Ok(format!("`{literal}`")),
            (Self::Nothing, None) => Ok("none".to_owned()),
        }
    }
}

/// Omits the paragraphs that link to a Rust item, which are for programs that embed a node.
pub(super) fn for_operators(paragraphs: &[String]) -> Vec<String> {
    paragraphs.iter().filter(|paragraph| !paragraph.contains("[`")).cloned().collect()
}

fn capitalized(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

#[test]
fn a_stated_default_must_be_that_of_the_code() {
    let source =
        "struct A {\n    /// `[redis]` only: a size. Default 1,024. More.\n    ///\n    /// [`B`]\n    pub a: u32,\n}";
    let description = || Struct::find(source, "A").unwrap().fields[0].description();
    assert_eq!(description().paragraphs, ["A size. More."]);
    assert_eq!(description().default.resolve(Some("1024".to_owned())).unwrap(), "`1024`");
    assert!(description().default.resolve(Some("512".to_owned())).unwrap_err().contains("states 1024"));
}
