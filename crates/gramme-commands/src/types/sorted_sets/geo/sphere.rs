//! Points on the Earth, their geohashes and their distances, with the constants of Redis.

use std::collections::BTreeSet;
use std::f64::consts::PI;
use std::ops::Range;

/// In degrees.
#[derive(Clone, Copy)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Point {
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// The score of a member at this point.
    pub(super) fn score(self) -> u64 {
        self.hash(LATITUDE_MAX)
    }

    /// Returns the centre of the cell with this score.
    pub(super) fn from_score(score: f64) -> Point {
        let centre = |shift: u32, max: f64| {
            let cell =
                (0..32).fold(0, |cell, bit| cell | (score as u64 >> (2 * bit + shift) & 1) << bit) as f64;
            let edge = |cell: f64| -max + cell / CELLS * (2.0 * max);
            ((edge(cell) + edge(cell + 1.0)) / 2.0).clamp(-max, max)
        };
        Point { longitude: centre(1, LONGITUDE_MAX), latitude: centre(0, LATITUDE_MAX) }
    }

    /// The standard geohash. Its last character is always 0, since a score has only 52 bits.
    pub(super) fn geohash(self) -> String {
        let hash = self.hash(90.0);
        let digits = (1..=10).map(|place| hash >> (2 * BITS - 5 * place) & 31).chain([0]);
        digits.map(|digit| char::from(b"0123456789bcdefghjkmnpqrstuvwxyz"[digit as usize])).collect()
    }

    fn hash(self, latitude_max: f64) -> u64 {
        interleave(cell(self.longitude, LONGITUDE_MAX) as u64, cell(self.latitude, latitude_max) as u64)
    }

    /// In metres, by the haversine formula.
    pub(super) fn distance(self, other: Point) -> f64 {
        let (from, to) = (radians(self.latitude), radians(other.latitude));
        let across = ((radians(other.longitude) - radians(self.longitude)) / 2.0).sin();
        if across == 0.0 {
            return EARTH_RADIUS * (to - from).abs();
        }
        let along = ((to - from) / 2.0).sin();
        2.0 * EARTH_RADIUS * (along * along + from.cos() * to.cos() * across * across).sqrt().min(1.0).asin()
    }
}

/// The surroundings of a point, in metres.
#[derive(Clone, Copy)]
pub(super) enum Area {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

impl Area {
    /// Returns a point's distance from the centre, if it lies within the area.
    pub(super) fn distance(self, centre: Point, point: Point) -> Option<f64> {
        let (distance, corner) = (centre.distance(point), Point { latitude: point.latitude, ..centre });
        let is_within = match self {
            Area::Circle { radius } => distance <= radius,
            Area::Box { width, height } => {
                centre.distance(corner) <= height / 2.0 && corner.distance(point) <= width / 2.0
            }
        };
        is_within.then_some(distance)
    }

    /// Returns a few ascending ranges of scores that cover the area.
    pub(super) fn scores(self, centre: Point) -> impl Iterator<Item = Range<u64>> {
        let (east, north) = self.extent(centre);
        let longitudes = [-east, east].map(|by| cell(centre.longitude + by, LONGITUDE_MAX));
        let latitudes =
            [-north, north].map(|by| cell(centre.latitude + by, LATITUDE_MAX).clamp(0, 1 << BITS));
        // Each coarser level halves the cells in both directions.
        let is_coarse_enough = |level: &u32| {
            [longitudes, latitudes].iter().all(|[low, high]| (high >> level) - (low >> level) < SPAN_MAX)
        };
        let level = (0..BITS).find(is_coarse_enough).unwrap_or(BITS);
        let count = 1 << (BITS - level);
        let wrapped =
            (longitudes[0] >> level..=longitudes[1] >> level).map(|column| column.rem_euclid(count));
        // A longitude of exactly 180 has a column of its own.
        let columns = wrapped.flat_map(|column| [column, if column == 0 { count } else { column }]);
        let cells = columns.flat_map(|column| {
            (latitudes[0] >> level..=latitudes[1] >> level)
                .map(move |row| interleave(column as u64, row as u64))
        });
        BTreeSet::from_iter(cells).into_iter().map(move |cell| cell << (2 * level)..(cell + 1) << (2 * level))
    }

    /// Returns by how many degrees of longitude and of latitude its points can differ from the centre.
    fn extent(self, centre: Point) -> (f64, f64) {
        let (east, north) = match self {
            Area::Circle { radius } => (radius, radius),
            Area::Box { width, height } => (width / 2.0, height / 2.0),
        };
        let north = (north / EARTH_RADIUS).min(PI).to_degrees();
        let narrowest = radians((centre.latitude.abs() + north).min(LATITUDE_MAX)).cos();
        let east =
            2.0 * (((east / EARTH_RADIUS).min(PI) / 2.0).sin() / narrowest).min(1.0).asin().to_degrees();
        (east + MARGIN, north + MARGIN)
    }
}

fn cell(degrees: f64, max: f64) -> i64 {
    ((degrees + max) / (2.0 * max) * CELLS).floor() as i64
}

fn interleave(column: u64, row: u64) -> u64 {
    (0..32).fold(0, |hash, bit| hash | (column >> bit & 1) << (2 * bit + 1) | (row >> bit & 1) << (2 * bit))
}

fn radians(degrees: f64) -> f64 {
    degrees * (PI / 180.0)
}

const EARTH_RADIUS: f64 = 6_372_797.560_856;
const LONGITUDE_MAX: f64 = 180.0;
/// The edge of the Web Mercator projection.
const LATITUDE_MAX: f64 = 85.051_128_78;
/// The bits of each coordinate in a score.
const BITS: u32 = 26;
const CELLS: f64 = (1 << BITS) as f64;
/// A search reads at most so many cells in each direction.
const SPAN_MAX: i64 = 4;
/// Covers rounding errors, in degrees.
const MARGIN: f64 = 1e-5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_of_an_area_cover_all_its_points_also_at_the_edges_of_the_map() {
        let grid = |steps: i32| {
            let along =
                move |max: f64| (-steps..=steps).map(move |step| max * f64::from(step) / f64::from(steps));
            along(LONGITUDE_MAX).flat_map(move |longitude| {
                along(LATITUDE_MAX).map(move |latitude| Point { longitude, latitude })
            })
        };
        let scores: Vec<u64> = grid(24).map(Point::score).collect();
        for (centre, size) in grid(4).flat_map(|centre| [1.0, 4e5, 3e6, 5e7].map(|size| (centre, size))) {
            for area in [Area::Circle { radius: size }, Area::Box { width: 2.0 * size, height: size / 2.0 }] {
                let ranges: Vec<Range<u64>> = area.scores(centre).collect();
                let mut within = scores
                    .iter()
                    .filter(|&&score| area.distance(centre, Point::from_score(score as f64)).is_some());
                assert!(
                    ranges.len() <= 20
                        && within.all(|score| ranges.iter().any(|range| range.contains(score)))
                );
            }
        }
    }
}
