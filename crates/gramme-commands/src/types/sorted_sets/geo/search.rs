//! GEOSEARCH and the older GEORADIUS commands, which find the places in an area.

use super::sphere::{Area, Point};
use super::{distance_reply, metres_per_unit, point, point_reply};
use crate::action::Action;
use crate::numbers::{double, integer};
use crate::types::collections::{change, read_only};
use crate::types::sorted_sets::{members, ranges};
use crate::{Draft, word};
use bytes::Bytes;
use gramme_wire::resp::Reply;

/// `GEOSEARCH key FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS radius unit | BYBOX width height unit [option...]`.
pub(crate) fn geosearch(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(action(Search::default().with_options(&args[2..], Syntax::Search), 0))
}

/// `GEOSEARCHSTORE destination key ... [STOREDIST]`: returns how many places it has stored.
pub(crate) fn geosearchstore(args: &[Bytes]) -> Result<Action, Reply> {
    let search = Search { destination: Some(0), ..Search::default() };
    Ok(action(search.with_options(&args[3..], Syntax::Search), 1))
}

/// `GEORADIUS key longitude latitude radius unit [option...] [STORE key | STOREDIST key]`.
pub(crate) fn georadius(args: &[Bytes]) -> Result<Action, Reply> {
    let parse = || {
        let (centre, area) =
            (Some(Centre::Point(point(&args[2], &args[3])?)), Some(Ok(circle(&args[4], &args[5])?)));
        Search { centre, area, ..Search::default() }
            .with_options(&args[6..], Syntax::for_radius_command(&args[0]))
    };
    Ok(action(parse(), 0))
}

/// `GEORADIUSBYMEMBER key member radius unit [option...] [STORE key | STOREDIST key]`.
pub(crate) fn georadiusbymember(args: &[Bytes]) -> Result<Action, Reply> {
    let (centre, area) = (Some(Centre::Member(args[2].clone())), Some(circle(&args[3], &args[4])));
    Ok(action(
        Search { centre, area, ..Search::default() }
            .with_options(&args[5..], Syntax::for_radius_command(&args[0])),
        0,
    ))
}

/// As in Redis, a key of the wrong type is reported before wrong arguments. `source` is its position among the keys.
fn action(search: Result<Search, Reply>, source: usize) -> Action {
    match search {
        Ok(search @ Search { destination: Some(destination), .. }) => change(move |draft| {
            let score = |place: Place| {
                (place.name, if search.stores_distances { place.distance } else { place.score })
            };
            let found = search.find(draft, source)?.into_iter().map(score).collect();
            ranges::store(draft, destination, found)
        }),
        Ok(search) => read_only(move |draft| {
            let gathered = |reply: Reply| draft.budget.gather(reply.size()).map(|()| reply);
            let replies = search.find(draft, source)?.into_iter().map(|place| gathered(search.reply(place)));
            Ok(Reply::Array(replies.collect::<Result<_, _>>()?))
        }),
        Err(error) => read_only(move |draft| members(draft, source).and(Err(error.clone()))),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Search,
    Radius,
    ReadOnlyRadius,
}

impl Syntax {
    fn for_radius_command(name: &Bytes) -> Syntax {
        if name.to_ascii_lowercase().ends_with(b"_ro") { Syntax::ReadOnlyRadius } else { Syntax::Radius }
    }
}

enum Centre {
    Member(Bytes),
    Point(Point),
}

#[derive(Default)]
struct Search {
    centre: Option<Centre>,
    /// With the metres per unit. GEORADIUSBYMEMBER reports an invalid one only if its key exists.
    area: Option<Result<(Area, f64), Reply>>,
    is_ascending: Option<bool>,
    count: Option<usize>,
    /// Whether any `count` places will do, rather than the nearest.
    takes_any: bool,
    with_distance: bool,
    with_hash: bool,
    with_position: bool,
    /// The position among the keys at which to store the result.
    destination: Option<usize>,
    stores_distances: bool,
}

struct Place {
    name: Bytes,
    score: f64,
    /// In the search's unit.
    distance: f64,
}

impl Search {
    fn with_options(mut self, mut args: &[Bytes], syntax: Syntax) -> Result<Search, Reply> {
        while let [option, rest @ ..] = args {
            args = &rest[self.add_option(&word(option), rest, syntax)?..];
        }
        Err(Reply::err(
            if self.destination.is_some() && (self.with_distance || self.with_hash || self.with_position) {
                match syntax {
                    Syntax::Search => {
                        "GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                    }
                    _ => {
                        "STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                    }
                }
            } else if self.centre.is_none() {
                "exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCH"
            } else if self.area.is_none() {
                "exactly one of BYRADIUS and BYBOX can be specified for GEOSEARCH"
            } else if self.takes_any && self.count.is_none() {
                "the ANY argument requires COUNT argument"
            } else {
                return Ok(self);
            },
        ))
    }

    /// Returns how many of the following arguments belong to the option.
    fn add_option(&mut self, option: &str, rest: &[Bytes], syntax: Syntax) -> Result<usize, Reply> {
        let is_box = self.area.as_ref().map(|area| matches!(area, Ok((Area::Box { .. }, _))));
        let is_member = self.centre.as_ref().map(|centre| matches!(centre, Centre::Member(_)));
        match (option, rest, syntax) {
            ("withdist", ..) => self.with_distance = true,
            ("withhash", ..) => self.with_hash = true,
            ("withcoord", ..) => self.with_position = true,
            ("any", ..) => self.takes_any = true,
            ("asc" | "desc", ..) => self.is_ascending = Some(option == "asc"),
            ("storedist", _, Syntax::Search) if self.destination.is_some() => self.stores_distances = true,
            ("count", [count, ..], _) => {
                let count = usize::try_from(integer(count)?).ok().filter(|&count| count > 0);
                self.count = Some(count.ok_or_else(|| Reply::err("COUNT must be > 0"))?);
                return Ok(1);
            }
            ("store" | "storedist", [_, ..], Syntax::Radius) => {
                (self.destination, self.stores_distances) = (Some(1), option == "storedist");
                return Ok(1);
            }
            ("frommember", [name, ..], Syntax::Search) if is_member != Some(false) => {
                self.centre = Some(Centre::Member(name.clone()));
                return Ok(1);
            }
            ("fromlonlat", [longitude, latitude, ..], Syntax::Search) if is_member != Some(true) => {
                self.centre = Some(Centre::Point(point(longitude, latitude)?));
                return Ok(2);
            }
            ("byradius", [radius, unit, ..], Syntax::Search) if is_box != Some(true) => {
                self.area = Some(Ok(circle(radius, unit)?));
                return Ok(2);
            }
            ("bybox", [width, height, unit, ..], Syntax::Search) if is_box != Some(false) => {
                let (width, height, unit) =
                    (length(width, "width")?, length(height, "height")?, metres_per_unit(unit)?);
                self.area = Some(Ok((Area::Box { width: width * unit, height: height * unit }, unit)));
                return Ok(3);
            }
            _ => return Err(Reply::err("syntax error")),
        }
        Ok(0)
    }

    fn find(&self, draft: &Draft<'_>, source: usize) -> Result<Vec<Place>, Reply> {
        let members = members(draft, source)?;
        let Some((centre, area)) =
            self.centre.as_ref().zip(self.area.clone()).filter(|_| draft.exists(source))
        else {
            return Ok(Vec::new());
        };
        let centre = match centre {
            Centre::Point(point) => *point,
            Centre::Member(name) => Point::from_score(
                members.score(name).ok_or_else(|| Reply::err("could not decode requested zset member"))?,
            ),
        };
        let ((area, unit), mut found) = (area?, Vec::new());
        let enough = self.count.filter(|_| self.takes_any).unwrap_or(usize::MAX);
        let ranks = area.scores(centre).flat_map(|scores| {
            members.below(scores.start as f64, false)..members.below(scores.end as f64, false)
        });
        for (score, name) in ranks.filter_map(|rank| members.ranked(rank)) {
            draft.budget.visit(1)?;
            let distance = area.distance(centre, Point::from_score(score));
            found.extend(distance.map(|distance| Place {
                name: name.clone(),
                score,
                distance: distance / unit,
            }));
            if found.len() == enough {
                break;
            }
        }
        match self.is_ascending.or((self.count.is_some() && !self.takes_any).then_some(true)) {
            Some(true) => found.sort_by(|one, other| one.distance.total_cmp(&other.distance)),
            Some(false) => found.sort_by(|one, other| other.distance.total_cmp(&one.distance)),
            None => {}
        }
        found.truncate(self.count.unwrap_or(usize::MAX));
        Ok(found)
    }

    fn reply(&self, Place { name, score, distance }: Place) -> Reply {
        let mut parts = vec![Reply::Value(name)];
        parts.extend(self.with_distance.then(|| distance_reply(distance)));
        parts.extend(self.with_hash.then_some(Reply::Integer(score as i64)));
        parts.extend(self.with_position.then(|| point_reply(Point::from_score(score))));
        if parts.len() == 1 { parts.remove(0) } else { Reply::Array(parts) }
    }
}

fn circle(radius: &Bytes, unit: &Bytes) -> Result<(Area, f64), Reply> {
    let (radius, unit) = (length(radius, "radius")?, metres_per_unit(unit)?);
    Ok((Area::Circle { radius: radius * unit }, unit))
}

fn length(text: &Bytes, name: &str) -> Result<f64, Reply> {
    match double(text) {
        Ok(length) if length >= 0.0 => Ok(length),
        Ok(_) => Err(Reply::err(format_args!("{name} cannot be negative"))),
        Err(_) => Err(Reply::err(format_args!("need numeric {name}"))),
    }
}
