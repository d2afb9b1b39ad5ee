//! Geospatial commands. A place is a member of a sorted set, whose score is the geohash of its position.

mod search;
mod sphere;

pub(crate) use search::{georadius, georadiusbymember, geosearch, geosearchstore};

use super::{ZaddArgs, members};
use crate::action::Action;
use crate::numbers::double;
use crate::types::collections::{change, read_only};
use crate::word;
use bytes::Bytes;
use gramme_wire::resp::Reply;
use sphere::Point;

/// `GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member...]`: returns how many members are new.
pub(crate) fn geoadd(args: &[Bytes]) -> Result<Action, Reply> {
    let (mut zadd, mut rest) = (ZaddArgs::default(), &args[2..]);
    while let [option, others @ ..] = rest {
        match &*word(option) {
            "nx" => zadd.only_new = true,
            "xx" => zadd.only_existing = true,
            "ch" => zadd.counts_changed = true,
            _ => break,
        }
        rest = others;
    }
    if rest.is_empty() || !rest.len().is_multiple_of(3) || zadd.only_new && zadd.only_existing {
        return Err(Reply::err("syntax error"));
    }
    let place =
        |words: &[Bytes]| Ok::<_, Reply>((words[2].clone(), point(&words[0], &words[1])?.score() as f64));
    zadd.list = rest.chunks(3).map(place).collect::<Result<_, _>>()?;
    Ok(change(move |draft| zadd.run(draft)))
}

/// `GEOPOS key [member...]`.
pub(crate) fn geopos(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(for_each_member(args, |point| point.map_or(Reply::NoArray, point_reply)))
}

/// `GEOHASH key [member...]`.
pub(crate) fn geohash(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(for_each_member(args, |point| point.map_or(Reply::Null, |point| Reply::Text(point.geohash()))))
}

fn for_each_member(args: &[Bytes], reply: fn(Option<Point>) -> Reply) -> Action {
    let names = args[2..].to_vec();
    read_only(move |draft| {
        let members = members(draft, 0)?;
        Ok(Reply::Array(names.iter().map(|name| reply(members.score(name).map(Point::from_score))).collect()))
    })
}

/// `GEODIST key member member [M | KM | FT | MI]`.
pub(crate) fn geodist(args: &[Bytes]) -> Result<Action, Reply> {
    let unit = match &args[4..] {
        [] => 1.0,
        [name] => metres_per_unit(name)?,
        _ => return Err(Reply::err("syntax error")),
    };
    let names = [args[2].clone(), args[3].clone()];
    Ok(read_only(move |draft| {
        let members = members(draft, 0)?;
        let [one, other] = names.each_ref().map(|name| members.score(name).map(Point::from_score));
        Ok(one.zip(other).map_or(Reply::Null, |(one, other)| distance_reply(one.distance(other) / unit)))
    }))
}

fn point(longitude: &Bytes, latitude: &Bytes) -> Result<Point, Reply> {
    let point @ Point { longitude, latitude } =
        Point { longitude: double(longitude)?, latitude: double(latitude)? };
    match point.is_valid() {
        true => Ok(point),
        false => {
            Err(Reply::err(format_args!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}")))
        }
    }
}

fn metres_per_unit(name: &Bytes) -> Result<f64, Reply> {
    match &*word(name) {
        "m" => Ok(1.0),
        "km" => Ok(1000.0),
        "ft" => Ok(0.3048),
        "mi" => Ok(1609.34),
        _ => Err(Reply::err("unsupported unit provided. please use M, KM, FT, MI")),
    }
}

fn point_reply(point: Point) -> Reply {
    Reply::Array(vec![Reply::Double(point.longitude), Reply::Double(point.latitude)])
}

fn distance_reply(distance: f64) -> Reply {
    Reply::Text(format!("{distance:.4}"))
}

#[cfg(test)]
mod tests {
    use crate::types::transcript::{expect, with_draft};

    /// The replies are those of redis-server 8.8.
    #[test]
    fn places_are_found_by_their_distance() {
        with_draft(|draft| {
            expect(
                draft,
                &[
                    ("GEOADD cities 4.9 52.37 amsterdam 4.48 51.92 rotterdam 13.4 52.52 berlin", "3"),
                    ("GEOADD cities 4.9 86 pole", "ERR invalid longitude,latitude pair 4.900000,86.000000"),
                    ("GEODIST cities amsterdam berlin km", "576.1655"),
                    ("GEOHASH cities berlin paris", "[u33dbbvx4t0 (nil)]"),
                    ("GEOSEARCH cities FROMLONLAT 4.5 52 BYRADIUS 100 km ASC", "[rotterdam amsterdam]"),
                    ("GEOSEARCH cities FROMMEMBER berlin BYBOX 1300 60 km DESC", "[amsterdam berlin]"),
                    ("GEORADIUSBYMEMBER cities berlin 1000 km COUNT 2 STORE near", "2"),
                    ("ZRANGE near 0 -1", "[amsterdam berlin]"),
                    ("GEOSEARCHSTORE near cities FROMLONLAT 0 0 BYRADIUS 1 m", "0"),
                    ("EXISTS near", "0"),
                ],
            );
        });
    }
}
