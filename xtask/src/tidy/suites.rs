//! Every suite of `.ci/suites` runs in a workflow, or in the release steps of CONTRIBUTING.md.
//!
//! Any test can have a long form, so only a run by `.ci/full` counts. The static suites are exempt.

use super::Finding;
use super::source::Source;

const DEFINITIONS: &str = ".ci/suites";

pub(super) fn check(sources: &[Source], findings: &mut Vec<Finding>) {
    let mut find = |text| {
        findings.push(Finding {
            path: DEFINITIONS.to_owned(),
            line: 0,
            rule: "suites",
            text,
        });
    };

    let definitions = sources.iter().find(|source| source.path == DEFINITIONS);
    let suites = definitions.map_or_else(Vec::new, |source| suites(&source.text));
    if suites.is_empty() {
        find("no suite was found; list them as NAME_SUITES=(...)".to_owned());
    }

    let selected: Vec<_> = sources.iter().flat_map(selections).collect();
    for suite in suites {
        if !selected.iter().any(|selection| selection.covers(&suite)) {
            find(format!(
                "the suite {} never runs in full; pass it to .ci/full in a workflow, or in the \
                 release steps in CONTRIBUTING.md",
                suite.name
            ));
        }
    }
}

struct Suite<'a> {
    name: &'a str,
    /// The argument of `.ci/run` that selects the suite's whole list.
    group: Option<&'static str>,
    has_long_form: bool,
}

/// An argument of `.ci/run` or `.ci/full`.
#[derive(Clone, Copy)]
struct Selection<'a> {
    /// A suite or a group.
    name: &'a str,
    is_long: bool,
}

impl Selection<'_> {
    fn covers(self, suite: &Suite<'_>) -> bool {
        let is_named = self.name == suite.name || Some(self.name) == suite.group;
        is_named && (self.is_long || !suite.has_long_form)
    }
}

/// Reads the lists of suites, which are Bash arrays.
fn suites(script: &str) -> Vec<Suite<'_>> {
    let mut suites = Vec::new();
    for text in script.split(')') {
        let Some((before, names)) = text.split_once("_SUITES=(") else {
            continue;
        };

        let list = before.lines().next_back();
        let group = match list {
            Some("BUILD" | "STATIC" | "INTEROP") => Some("default"),
            Some("FROZEN") => Some("frozen"),
            _ => None,
        };
        suites.extend(names.split_whitespace().map(|name| Suite {
            name,
            group,
            has_long_form: list != Some("STATIC"),
        }));
    }
    suites
}

/// Returns the suites and groups that a file runs.
fn selections(source: &Source) -> Vec<Selection<'_>> {
    if source.path.starts_with(".github/workflows/") {
        workflow_selections(&source.text)
    } else if source.path == "CONTRIBUTING.md" {
        release_selections(&source.text)
    } else {
        Vec::new()
    }
}

fn release_selections(page: &str) -> Vec<Selection<'_>> {
    page.split("\n## ")
        .filter(|section| section.starts_with("Release\n"))
        .flat_map(|section| section.split('`'))
        .flat_map(arguments)
        .collect()
}

/// A job may take its suites from a matrix, as a list named `suites` with one item on each line.
fn workflow_selections(workflow: &str) -> Vec<Selection<'_>> {
    let mut lines = workflow
        .lines()
        .map(|line| line.split_once('#').map_or(line, |(code, _)| code).trim())
        .filter(|line| !line.is_empty())
        .peekable();

    let mut selected = Vec::new();
    let mut matrix = Vec::new();
    while let Some(line) = lines.next() {
        if line == "suites:" {
            matrix.clear();
            while let Some(item) = lines.next_if(|line| line.starts_with("- ")) {
                matrix.extend(item.split_whitespace().skip(1));
            }
        } else if let Some((_, command)) = line.split_once("run: ") {
            for argument in arguments(command) {
                if argument.name == "matrix.suites" {
                    selected.extend(matrix.drain(..).map(|name| Selection { name, ..argument }));
                } else {
                    selected.push(argument);
                }
            }
        }
    }
    selected
}

/// Returns the arguments of a command that runs suites, and none for any other text.
fn arguments(command: &str) -> Vec<Selection<'_>> {
    let words: Vec<_> = command.split_whitespace().collect();
    let (names, is_long) = match words.as_slice() {
        ["bash", ".ci/run"] => (&["default"][..], false),
        ["bash", ".ci/run", names @ ..] => (names, false),
        ["bash", ".ci/full", names @ ..] => (names, true),
        _ => return Vec::new(),
    };
    names
        .iter()
        .map(|&name| Selection { name, is_long })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTS: &str = "BUILD_SUITES=(tests)\nFROZEN_SUITES=(codec)\nFULL_SUITES=(gaps\n  soak)\n";
    const WORKFLOW: &str = ".github/workflows/ci.yml";
    const MATRIX: &str = "suites:\n  - tests gaps\n  # - soak\n  - codec\nsteps:\n";

    /// Returns the suites of `lists` that the file at `path` does not run.
    fn reported(lists: &str, path: &str, text: &str) -> Vec<String> {
        let sources = [
            Source::new(DEFINITIONS.into(), lists.into()),
            Source::new(path.into(), text.into()),
        ];
        let mut findings = Vec::new();
        check(&sources, &mut findings);

        findings
            .iter()
            .filter_map(|finding| finding.text.split(' ').nth(2))
            .map(str::to_owned)
            .collect()
    }

    #[track_caller]
    fn assert_reported(path: &str, text: &str, expected: &[&str]) {
        assert_eq!(reported(LISTS, path, text), expected);
    }

    #[test]
    fn step_runs_its_suites_and_groups() {
        assert_reported(
            WORKFLOW,
            "- run: bash .ci/full tests",
            &["codec", "gaps", "soak"],
        );
        assert_reported(
            WORKFLOW,
            "- run: bash .ci/full frozen soak",
            &["tests", "gaps"],
        );
    }

    #[test]
    fn short_form_is_enough_only_for_a_static_suite() {
        let lists = "BUILD_SUITES=(tests)\nSTATIC_SUITES=(lint)\nINTEROP_SUITES=(advice)\n";
        let job = "- run: bash .ci/run\n- run: bash .ci/run advice\n- run: bash .ci/full tests";
        assert_eq!(reported(lists, WORKFLOW, job), ["advice"]);
    }

    #[test]
    fn job_names_and_comments_run_nothing() {
        let job = "gaps:\n# - run: bash .ci/full soak\n- run: bash .ci/full tests # codec";
        assert_reported(WORKFLOW, job, &["codec", "gaps", "soak"]);
    }

    #[test]
    fn matrix_counts_only_if_a_step_runs_it() {
        let job = [MATRIX, "- run: bash .ci/full ${{ matrix.suites }}"].concat();
        assert_reported(WORKFLOW, &job, &["soak"]);
        assert_reported(WORKFLOW, MATRIX, &["tests", "codec", "gaps", "soak"]);
    }

    #[test]
    fn only_commands_in_the_release_steps_count() {
        let page = "`bash .ci/full tests`\n## Release\n`bash .ci/full gaps`, not `codec`\n\
                    ## Other\n`bash .ci/full soak`";
        assert_reported("CONTRIBUTING.md", page, &["tests", "codec", "soak"]);
    }

    #[test]
    fn missing_definitions_are_reported() {
        let mut findings = Vec::new();
        check(&[], &mut findings);
        assert_eq!(findings.len(), 1);
    }
}
