//! A text means the conditions from which it was printed, and a mistake in it never selects other documents.

use polyarch_crdt::controls::Guard;
use polyarch_crdt::query::{Argument, Condition, Expression, Filter, Operator};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::{Value, json};

/// The paths that need no quotes come first.
const PATHS: [&str; 9] =
    ["/a", "/stage", "/b/*/c", "/first name", "/größe", "/terms and conditions", "/a=b", "/x /y", "/at@"];
const BARE_PATHS: usize = 6;
/// These need no quotes after any operator.
const WORDS: [&str; 8] = ["paid", "O'Hara", "007", "ada@example.org", "2026-03-01T09:30:00+01:00", "東京", "or", "and"];
/// These need none after `=`, and as one of several items of `one-of`.
const PHRASES: [&str; 3] = ["North York", "Tom and Jerry", "R&D"];
const ODD_TEXTS: [&str; 13] =
    ["", " ", "a,b", "a;b", "7", "true", "x and /b=1", "say \"hi\"", "(", ":)", "/usr", "line\r\n", "back\\"];
const OPERATORS: [(Operator, &[&str]); 12] = [
    (Operator::Equal, &["=", "==", " ="]),
    (Operator::NotEqual, &["!=", "<>"]),
    (Operator::Less, &["<"]),
    (Operator::AtMost, &["<="]),
    (Operator::Greater, &[">"]),
    (Operator::AtLeast, &[">="]),
    (Operator::OneOf, &[" one-of "]),
    (Operator::NoneOf, &[" none-of ", "  none-of  "]),
    (Operator::StartsWith, &[" starts-with "]),
    (Operator::Contains, &[" contains "]),
    (Operator::Exists, &[" exists"]),
    (Operator::Absent, &[" absent"]),
];

#[derive(Debug, Clone)]
enum Tree {
    Comparison(Comparison),
    Any(Vec<Vec<Tree>>),
    Has(Vec<Tree>),
}

/// A condition, and one of its spellings.
#[derive(Debug, Clone)]
struct Comparison {
    condition: Condition,
    /// The path and the operator.
    start: String,
    /// The value, or the items of a list that is no JSON array.
    values: Vec<String>,
}

/// A part of a text, and one argument of a command line.
#[derive(Debug, Clone)]
enum Word {
    Comparison(Comparison),
    Other(&'static str),
}

fn value(operator: Operator, is_one_of_several: bool) -> BoxedStrategy<(Value, String)> {
    let bare = |texts: &'static [&str]| select(texts).prop_map(|text| (json!(text), text.to_owned()));
    let spelled = |value: Value| (value.clone(), value.to_string());
    let quoted = select([&WORDS[2..], &PHRASES, &ODD_TEXTS].concat()).prop_map(move |text| spelled(json!(text)));
    let others = select(vec![json!(0), json!(-1.5), json!(true), json!(null), json!([1]), json!({"k": "v"})]);
    let allows_phrases = is_one_of_several || operator == Operator::Equal;
    match operator {
        Operator::StartsWith | Operator::Contains => prop_oneof![bare(&WORDS[..6]), bare(&PHRASES), quoted].boxed(),
        Operator::NotEqual | Operator::NoneOf => {
            prop_oneof![bare(&WORDS[..6]), quoted, others.prop_map(spelled)].boxed()
        }
        _ if allows_phrases => prop_oneof![bare(&WORDS[..6]), bare(&PHRASES), quoted, others.prop_map(spelled)].boxed(),
        _ => prop_oneof![bare(&WORDS[..6]), quoted, others.prop_map(spelled)].boxed(),
    }
}

fn list(operator: Operator) -> BoxedStrategy<(Value, Vec<String>)> {
    let items = (1..4_usize).prop_flat_map(move |len| proptest::collection::vec(value(operator, len > 1), len));
    let spelled = |(items, is_array): (Vec<(Value, String)>, bool)| {
        let (values, texts): (Vec<Value>, Vec<String>) = items.into_iter().unzip();
        let array = Value::from(values);
        let needs_array =
            array == json!([""]) || texts[0].starts_with('[') || texts.iter().any(|text| text.contains(','));
        let texts = if is_array || needs_array { vec![array.to_string()] } else { texts };
        (array, texts)
    };
    (items, any::<bool>()).prop_map(spelled).boxed()
}

fn comparison() -> impl Strategy<Value = Comparison> {
    (0..PATHS.len(), any::<bool>(), select(&OPERATORS[..])).prop_flat_map(|(at, is_quoted, (operator, spellings))| {
        let path = PATHS[at];
        let written = if is_quoted || at >= BARE_PATHS { json!(path).to_string() } else { path.to_owned() };
        let operand = match operator {
            Operator::Exists | Operator::Absent => Just((None, Vec::new())).boxed(),
            Operator::OneOf | Operator::NoneOf => {
                list(operator).prop_map(|(array, texts)| (Some(array), texts)).boxed()
            }
            _ => value(operator, false).prop_map(|(value, text)| (Some(value), vec![text])).boxed(),
        };
        (select(spellings), operand).prop_map(move |(spelling, (value, values))| Comparison {
            condition: Condition::of_text(path, operator, value.map(|value| value.to_string().into())),
            start: format!("{written}{spelling}"),
            values,
        })
    })
}

fn trees() -> impl Strategy<Value = Vec<Tree>> {
    let group = |tree: BoxedStrategy<Tree>| proptest::collection::vec(tree, 1..3);
    let tree = comparison().prop_map(Tree::Comparison).prop_recursive(3, 12, 2, move |inner| {
        let any = proptest::collection::vec(group(inner.clone()), 2..4).prop_map(Tree::Any);
        prop_oneof![any, group(inner).prop_map(Tree::Has)]
    });
    proptest::collection::vec(tree, 1..4)
}

fn conditions(trees: &[Tree]) -> Vec<Condition> {
    let condition = |tree: &Tree| match tree {
        Tree::Comparison(comparison) => comparison.condition.clone(),
        Tree::Any(groups) => Condition::any_of(&Vec::from_iter(groups.iter().map(|group| conditions(group)))),
        Tree::Has(inner) => Condition::element("/items", &conditions(inner)),
    };
    trees.iter().map(condition).collect()
}

/// Alternatives need no parentheses if they are alone in their group.
fn words(trees: &[Tree]) -> Vec<Word> {
    let enclosed = |inner: Vec<Word>| [vec![Word::Other("(")], inner, vec![Word::Other(")")]].concat();
    let of_tree = |tree: &Tree| match tree {
        Tree::Comparison(comparison) => vec![Word::Comparison(comparison.clone())],
        Tree::Any(groups) => {
            let of_group =
                |group: &Vec<Tree>| if let [Tree::Any(_)] = group[..] { enclosed(words(group)) } else { words(group) };
            let all = Vec::from_iter(groups.iter().map(of_group)).join(&Word::Other("or"));
            if trees.len() == 1 { all } else { enclosed(all) }
        }
        Tree::Has(inner) => [vec![Word::Other("/items has")], enclosed(words(inner))].concat(),
    };
    Vec::from_iter(trees.iter().map(of_tree)).join(&Word::Other("and"))
}

fn texts(words: &[Word]) -> Vec<String> {
    let text = |word: &Word| match word {
        Word::Comparison(comparison) => comparison.text(","),
        Word::Other(text) => (*text).to_owned(),
    };
    words.iter().map(text).collect()
}

impl Comparison {
    fn text(&self, separator: &str) -> String {
        format!("{}{}", self.start, self.values.join(separator))
    }
}

fn filter(expression: &Expression) -> Filter {
    Filter::new(&expression.conditions()).unwrap()
}

fn of_text(text: &str) -> Result<Filter, String> {
    text.parse().map(|expression| filter(&expression))
}

fn of_arguments(texts: &[String]) -> Result<Filter, String> {
    let arguments: Vec<Argument> = texts.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
    Expression::of_arguments(&arguments).map(|expression| filter(&expression))
}

fn guard(text: &str) -> Guard {
    serde_json::from_value(json!({"when": [text]})).unwrap()
}

fn of_guard(text: &str) -> Result<Filter, String> {
    guard(text).check_new_conditions(&[])?;
    Ok(Filter::new(&guard(text).parse()?.coverage().unwrap()).unwrap())
}

/// The reading of the words at each entrance, with the text that it has received.
fn readings(texts: &[String]) -> Vec<(String, Result<Filter, String>)> {
    let text = texts.join(" ");
    vec![
        (format!("arguments {texts:?}"), of_arguments(texts)),
        (format!("one argument {text:?}"), of_arguments(std::slice::from_ref(&text))),
        (format!("HTTP {text:?}"), of_text(&text)),
        (format!("console {text:?}"), of_text(&format!("({text})"))),
        (format!("guard {text:?}"), of_guard(&text.replace("x and /b=1", r"x and \/b=1"))),
    ]
}

/// Each of the texts in which one word has one mistake.
fn mistakes(words: &[Word], place: Index) -> Vec<Vec<String>> {
    let mut all = Vec::new();
    let right = texts(words);
    for (at, word) in words.iter().enumerate() {
        let boundaries = Vec::from_iter((0..=right[at].len()).filter(|index| right[at].is_char_boundary(*index)));
        let (before, after) = right[at].split_at(*place.get(&boundaries));
        let mut wrong = vec![format!("{}\r", right[at]), format!("{before}\r{after}")];
        match word {
            Word::Comparison(comparison) => {
                for emptied in 0..comparison.values.len() {
                    let mut changed = comparison.clone();
                    changed.values[emptied].clear();
                    wrong.push(changed.text(","));
                }
                wrong
                    .extend([";", "|", " ", "/", "; ", "\t", "\n", " or "].map(|separator| comparison.text(separator)));
                wrong.push(String::new());
            }
            Word::Other("and") => wrong.extend(["", "&&", "&", ",", "and not"].map(String::from)),
            Word::Other("or") => wrong.extend(["|", "||"].map(String::from)),
            Word::Other(_) => {}
        }
        all.extend(wrong.into_iter().map(|text| [&right[..at], &[text], &right[at + 1..]].concat()));
    }
    all
}

proptest! {
    #[test]
    fn each_spelling_is_read_as_its_conditions(trees in trees()) {
        let expected = Filter::new(&conditions(&trees)).unwrap();
        let plain = texts(&words(&trees));
        let capitals = Vec::from_iter(plain.iter().map(|text| if text.len() <= 3 { text.to_uppercase() } else { text.clone() }));
        let padded = Vec::from_iter(plain.iter().map(|text| format!(" {text}\r\n")));
        let without_and = Vec::from_iter(plain.iter().filter(|text| *text != "and").cloned());
        let mut all = [readings(&plain), readings(&capitals), readings(&padded)].concat();
        all.push((format!("arguments {without_and:?}"), of_arguments(&without_and)));
        all.push((format!("console {without_and:?}"), of_text(&format!("({})", without_and.join(" ")))));
        for (entrance, reading) in all {
            prop_assert!(reading.as_ref() == Ok(&expected), "{}: {:?}", entrance, reading.err());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_mistake_is_rejected_or_selects_the_same(trees in trees(), place in any::<Index>(), choices in any::<[Index; 4]>()) {
        let expected = Filter::new(&conditions(&trees)).unwrap();
        let mistakes = mistakes(&words(&trees), place);
        for choice in choices {
            for (entrance, reading) in readings(&mistakes[choice.index(mistakes.len())]) {
                prop_assert!(reading.is_err() || reading.as_ref() == Ok(&expected), "{}", entrance);
            }
        }
    }
}

#[test]
fn an_error_names_the_mistake_and_offers_a_spelling_with_the_old_reading() {
    for (text, cause) in [
        ("/stage!=", "empty value"),
        ("/stage none-of new,", "empty value"),
        ("/stage!=pa\rid", "control character"),
        ("/stage!=\u{feff}paid", "control character"),
        ("/stage!='paid'", "quotation mark"),
        ("/stage=“paid”", "quotation mark"),
        ("/stage!=%STAGE%", "every document"),
        (r"/stage!=paid\r", "every document"),
        ("/stage one-of draft,new or paid", "commas"),
        ("/stage!=paid /shop=Rome", "several conditions"),
        ("/stage=paid and shop=Rome", "several conditions"),
        (r#"/stage=paid "/a b" exists"#, "several conditions"),
        ("/total>5 and", "as if a condition followed"),
        ("/stage=paid&/shop=Rome", "several conditions"),
        ("/total> =5", "sign of an operator"),
        ("/stage none-of (new,paid)", "bracket"),
        ("/created<2026-01-01 and stage one-of new,paid", "several conditions"),
        (r#"/stage none-of """#, "is empty"),
        ("/stage one-of new paid", "commas"),
        ("/stage one-of new/paid", "commas"),
        ("/stage one-of new;paid,sent", "commas"),
        ("/stage!=paid or new", "none-of new,paid"),
        ("/stage!=paid|new", "none-of new,paid"),
        ("/stage!=new,paid", "none-of new,paid"),
        ("/stage!=$STAGE", "every document"),
        ("/stage!=paid'", "every document"),
        ("/city none-of North York,Lyon", "every document"),
    ] {
        let error = of_text(text).unwrap_err();
        assert!(error.contains(cause), "{text}: {error}");
        assert!(of_guard(text).unwrap_err().ends_with(&error), "{text}");
        let stored = guard(text).parse().unwrap().coverage().unwrap();
        assert_eq!(of_text(error.rsplit_once(", write ").unwrap().1), Ok(Filter::new(&stored).unwrap()), "{error}");
    }
}

#[test]
fn a_short_or_incomplete_form_is_an_error_that_gives_the_long_one() {
    for (text, remedy) in [
        ("/name^=Ad", "`/name starts-with Ad`"),
        (r#"/stage@=["new","paid"]"#, r#"`/stage one-of ["new","paid"]`"#),
        ("/phone", "`/phone exists`"),
        ("/phone /a=1", "`/phone exists`"),
        ("/a=1 /phone", "`/phone exists`"),
        ("!/phone", "`/phone absent`"),
        ("!/phone /a=1", "`/phone absent`"),
        ("/a=1 !/phone", "`/phone absent`"),
        ("/stage starts-with ", r#"/stage starts-with """#),
        ("/stage none-of []", "is empty"),
        ("/title=Jaws (1975)", "in double quotes"),
        (r#"/city none-of "Paris, TX",Lyon"#, r#"["a, b","c"]"#),
        ("/total=>50", "the operators are"),
        ("/stage is absent", "no part of an operator"),
        ("/stage none-of [new,paid]", r#"["new","paid"]"#),
        ("/items has /qty>1", "/items has (/qty>1)"),
        ("/a absent and b absent", "several conditions"),
        ("/ absent", "empty name"),
        ("and /a=1", "missing beside `and`"),
    ] {
        let error = of_text(&format!("({text})")).unwrap_err();
        assert!(error.contains(remedy), "{text}: {error}");
    }
}

#[test]
fn a_final_space_is_not_dropped_from_a_part_of_a_string() {
    assert!(of_text("/name starts-with Ann ").unwrap_err().contains(r#""Ann ""#));
    assert!(of_arguments(&["/a=1 and /name contains Ann ".to_owned()]).is_err());
    assert!(of_guard("/name starts-with Ann ").is_err());
    assert_eq!(of_text("/name starts-with Ann\r\n"), of_text(r#"/name starts-with "Ann" "#));
}

#[test]
fn ordinary_values_need_no_quotes() {
    for text in [
        "/city=North York",
        "/city one-of North York,Lyon",
        "/title=Alien (1979)",
        "/url starts-with /api",
        "/name=Lee, Ada",
        "/size=5\"",
        "/state!=OR",
        "/paid!=2026-03[Europe/Paris]",
        "/paid none-of 2026-03[Europe/Paris]",
        "/days absent>3",
    ] {
        assert_eq!(text.parse::<Expression>().map(|expression| expression.comparisons().len()), Ok(1), "{text}");
    }
    assert_eq!(guard("/by!={sub} or /to none-of {sub},team-{sub}").check_new_conditions(&[]), Ok(()));
    assert!(of_text("/by!={sub}").is_err());
}

#[test]
fn a_long_list_of_paths_inside_parentheses_ends_at_a_keyword() {
    let list = format!("/a one-of [{}]", [r#""/x""#; 100].join(", "));
    assert_eq!(of_text(&format!("({list} and /b=1)")), of_guard(&format!("({list} /b=1)")));
    assert!(of_text(&format!("({list} and /b=1)")).is_ok());
    assert!(of_text(&format!("({list} /b=1)")).is_err());
}

#[test]
fn an_argument_counts_as_if_it_were_in_parentheses() {
    let of = |texts: &[&str]| of_arguments(&Vec::from_iter(texts.iter().map(|text| (*text).to_owned())));
    assert_eq!(of(&["/a=1 or /b=2", "/c=3"]), of_text("(/a=1 or /b=2) and /c=3"));
    assert_eq!(of(&["/a=1", "or", "/b=2", "/c=3"]), of_text("/a=1 or (/b=2 and /c=3)"));
    for texts in [&["(/a=1", "/b=2)"][..], &["/a=1", "and"], &["/a=1", ""], &["/l has", "/a=1"], &["/a=1", "or"]] {
        assert!(of(texts).is_err(), "{texts:?}");
    }
}

#[test]
fn only_a_value_that_is_not_a_string_has_another_reading() {
    let others = |text: &str| {
        let readings = text.parse::<Expression>().unwrap().string_readings();
        Vec::from_iter(readings.iter().map(|reading| reading.texts.join(" ")))
    };
    assert_eq!(
        others("/a=1.50 or /b one-of x,1"),
        [r#"/a="1.50""#, r#"/b one-of ["x","1"]"#, r#"/a="1.50" /b one-of ["x","1"]"#]
    );
    assert_eq!(others(r#"(/a=b /a="1" /a!=1 /a>1 /a one-of b,c /a exists)"#), [""; 0]);
    let inside = "/l has (/a=1 /b=x)".parse::<Expression>().unwrap().string_readings();
    assert_eq!(Filter::new(&inside[0].conditions).ok(), of_text(r#"/l has (/a="1" /b=x)"#).ok());
}
