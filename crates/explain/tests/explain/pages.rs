use std::collections::BTreeMap;
use std::io::Read;

use flate2::read::DeflateDecoder;
use klamm_explain::html::{Site, api_page};
use klamm_explain::{Direction, apis, input, smallest_frame};
use klamm_protocol::{ApiKey, ApiVersion};

use crate::markup::Markup;

/// The maximum size of a page and its assets, in bytes.
const HEAVIEST: usize = 200_000;

const SITES: [Site; 2] = [Site { served: false }, Site { served: true }];

#[test]
fn html_pages_are_well_formed_and_all_links_resolve() {
    for site in SITES {
        let assets = site.assets();
        let pages: BTreeMap<String, Markup> = site
            .pages()
            .map(|page| {
                let path = page.path();
                let markup = Markup::read(&site.render(page), &path);
                (path, markup)
            })
            .collect();
        for (path, markup) in &pages {
            for link in &markup.links {
                let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
                let target = resolved(path, page);
                let is_asset = assets.iter().any(|asset| asset.path == target);
                let target = pages.get(&target);
                assert!(target.is_some() || is_asset, "{path}: broken link {link}");
                if !anchor.is_empty() {
                    assert!(
                        target.unwrap().ids.contains(anchor),
                        "{path}: missing anchor for {link}"
                    );
                }
            }
            let headings = markup.find("h1", "");
            assert_eq!(
                headings.len(),
                1,
                "{path}: page must have exactly one h1 heading"
            );
        }
        let apis = pages.keys().filter(|path| path.starts_with("apis/"));
        assert_eq!(apis.count(), 91);
        // Every entry of the search index refers to an existing page.
        let names = &assets.last().unwrap().content;
        let json = names.strip_prefix("const KLAMM_NAMES = ").unwrap();
        let json = json.strip_suffix(";\n").unwrap();
        let names: serde_json::Value = serde_json::from_str(json).unwrap();
        let found = names["pages"].as_array().unwrap();
        for entry in found {
            let link = entry[2].as_str().unwrap();
            let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = pages
                .get(page)
                .unwrap_or_else(|| panic!("search index links to a missing page: {link}"));
            assert!(
                anchor.is_empty() || target.ids.contains(anchor),
                "search index links to a missing anchor: {link}"
            );
        }
        for (name, places) in names["fields"].as_object().unwrap() {
            for place in places.as_array().unwrap() {
                let page = place.as_u64().unwrap() as usize / 4;
                assert!(
                    page < found.len(),
                    "search index entry {name} refers to a missing page"
                );
            }
        }
    }
}

/// Resolves a link on a page to a path relative to the site root.
fn resolved(path: &str, link: &str) -> String {
    if link.is_empty() {
        return path.to_owned();
    }
    let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
    match link.strip_prefix("../") {
        Some(link) => {
            assert!(
                !folder.is_empty(),
                "{path}: link {link} leaves the site root"
            );
            link.to_owned()
        }
        None if folder.is_empty() => link.to_owned(),
        None => format!("{folder}/{link}"),
    }
}

#[test]
fn every_generated_html_page_is_within_the_page_size_budget() {
    for site in SITES {
        let assets: usize = site.assets().iter().map(|asset| asset.content.len()).sum();
        for page in site.pages() {
            let weight = assets + site.render(page).len();
            assert!(
                weight < HEAVIEST,
                "page {} exceeds the size limit: {weight} bytes",
                page.path()
            );
        }
    }
}

#[test]
fn api_page_shows_the_json_schemas() {
    let api = ApiVersion {
        key: ApiKey::ELECT_LEADERS,
        version: 2,
    };
    let markup = Markup::read(&api_page(api).unwrap(), "ElectLeaders");
    let names = markup
        .elements
        .iter()
        .filter(|it| it.tag == "pre")
        .map(|it| {
            let schema: serde_json::Value = serde_json::from_str(&it.text).unwrap();
            schema["name"].clone()
        });
    assert_eq!(
        Vec::from_iter(names),
        ["ElectLeadersRequest", "ElectLeadersResponse"]
    );
}

#[test]
fn html_page_rendering_is_deterministic() {
    let site = Site::default();
    for page in site.pages() {
        assert_eq!(
            site.render(page),
            site.render(page),
            "{}: page differs between two renderings",
            page.path()
        );
    }
}

/// In every version of every API, the hex table matches the frame, the leaf fields cover it in
/// order, and each byte has the CSS class of its field.
#[test]
fn html_hex_dump_and_field_table_match_the_frame_in_every_api_version() {
    let mut count = 0;
    for key in apis() {
        let version = key.stable_versions().max;
        let html = api_page(ApiVersion { key, version }).unwrap();
        let page = Markup::read(&html, "page");
        let packed = page
            .elements
            .iter()
            .find(|element| element.attribute("id") == "versions")
            .unwrap();
        let panels = unpacked(&packed.text);
        let versions: Vec<i16> = key.coded_versions().iter().collect();
        assert_eq!(panels.len(), versions.len());
        for (panel, version) in panels.iter().zip(versions) {
            let api = ApiVersion { key, version };
            let place = api.to_string();
            let markup = Markup::read(panel, &place);
            let messages = markup.find("div", "msg");
            assert_eq!(
                messages.len(),
                2,
                "{place}: page must show one request and one response"
            );
            for (message, direction) in messages.into_iter().zip(Direction::BOTH) {
                let frame = smallest_frame(api, direction).unwrap();
                assert_covers(&markup, message, &frame, &place);
                count += 1;
            }
        }
        let shown = panels.last().unwrap();
        let is_latest = key.coded_versions().max == key.stable_versions().max;
        assert!(
            !is_latest || html.contains(shown.as_str()),
            "{key}: the HTML page must show the latest API version"
        );
    }
    assert_eq!(count, 618);
}

fn unpacked(text: &str) -> Vec<String> {
    let mut html = String::new();
    DeflateDecoder::new(&*input::base64(text).unwrap())
        .read_to_string(&mut html)
        .unwrap();
    html.split('\0').map(str::to_owned).collect()
}

fn assert_covers(markup: &Markup, message: usize, frame: &[u8], place: &str) {
    let cells: Vec<(u8, &str)> = markup
        .below(message)
        .filter(|(_, element)| element.tag == "table" && element.attribute("class") == "hex")
        .flat_map(|(table, _)| markup.below(table))
        .filter(|(_, element)| element.tag == "td")
        .map(|(_, cell)| {
            let byte = u8::from_str_radix(&cell.text, 16).unwrap();
            (byte, cell.attribute("class"))
        })
        .collect();
    let bytes: Vec<u8> = cells.iter().map(|(byte, _)| *byte).collect();
    assert_eq!(bytes, frame, "{place}: hex table differs from the frame");
    let rows: Vec<(usize, usize, usize, &str)> = markup
        .below(message)
        .filter(|(_, element)| element.tag == "tr" && !element.attribute("class").is_empty())
        .map(|(row, element)| {
            let (part, depth) = element.attribute("class").split_once(" d").unwrap();
            let mut numbers = markup
                .below(row)
                .filter(|(_, element)| element.tag == "td")
                .map(|(_, cell)| &cell.text);
            let offset = usize::from_str_radix(numbers.next().unwrap(), 16).unwrap();
            let length = numbers.next().unwrap().parse().unwrap();
            (depth.parse().unwrap(), offset, length, part)
        })
        .collect();
    let mut at = 0;
    for (index, (depth, offset, length, part)) in rows.iter().enumerate() {
        let next = rows.get(index + 1);
        if next.is_some_and(|(next, ..)| next > depth) {
            continue;
        }
        assert_eq!(
            at, *offset,
            "{place}: field must start where the previous one ends"
        );
        for (_, class) in &cells[at..at + length] {
            assert_eq!(
                class, part,
                "{place}: byte {at} must have the CSS class of its field"
            );
        }
        at += length;
    }
    assert_eq!(
        at,
        frame.len(),
        "{place}: field table must cover the whole frame"
    );
}

#[test]
fn standalone_html_api_page_has_no_external_links() {
    let api = ApiVersion {
        key: ApiKey::ELECT_LEADERS,
        version: 1,
    };
    let html = api_page(api).unwrap();
    let markup = Markup::read(&html, "page");
    for link in &markup.links {
        assert!(
            link.starts_with('#'),
            "standalone page has an external link: {link}"
        );
    }
    assert!(html.contains("ElectLeadersRequest v1"));
    let missing = ApiVersion { version: 9, ..api };
    assert!(api_page(missing).is_err());
}
