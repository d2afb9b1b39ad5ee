use super::choice::{AT, Effect};
use super::*;
use crate::dir::BackupDir;
use crate::dir::tests::in_dir;
use crate::history::{self, Writes};
use crate::manifest::Followed;
use crate::manifest::tests::manifest;
use crate::prune::{Plan, Retention};
use crate::times::UserTime;
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_core::Incarnation;
use jiff::tz::TimeZone;

/// A directory, and a cluster whose writes are counted by one incarnation for each of its lives. Times are minutes of one day.
struct Site {
    temp: tempfile::TempDir,
    dir: BackupDir,
    cluster: Writes,
    life: u64,
    writes: u64,
    /// The follower's backup, and its newest state.
    chain: Option<(String, Moment)>,
}

fn ms(minute: u64) -> u64 {
    1_795_305_600_123 + minute * 60_000
}

impl Site {
    fn new() -> Site {
        let temp = tempfile::tempdir().unwrap();
        let dir = in_dir(temp.path());
        Site { temp, dir, cluster: Writes::default(), life: 1, writes: 0, chain: None }
    }

    fn timeline(&self) -> Timeline {
        Timeline::of("c", ListedBackup::all(&self.dir).unwrap())
    }

    fn write(&mut self, minute: u64) -> Moment {
        self.writes += 1;
        self.cluster.held.add_log(Incarnation(self.life), self.writes);
        Moment { id: self.writes, time_ms: ms(minute) }
    }

    fn lose_data(&mut self) {
        (self.cluster, self.life) = (Writes::default(), self.life + 1);
    }

    fn back_up(&mut self, minute: u64, is_followed: bool) -> String {
        let (state, timeline) = (self.write(minute), self.timeline());
        let lineage =
            timeline.lineage(&timeline.unchecked(&self.dir).unwrap(), &self.cluster.known(), state.time_ms);
        let name =
            self.dir.begin(&self.dir.next_time(&gramme_text::time::compact(state.time_ms)).unwrap()).unwrap();
        let followed = is_followed.then_some(Followed { follower: 1, settings: 1 });
        let empty = Manifest { partitions: 0, parts: Vec::new(), ..manifest(&name) };
        self.dir
            .complete(&Manifest { snapshot: Some(state), followed, lineage: Some(lineage), ..empty })
            .unwrap();
        history::store(&self.dir, &name, state, &self.cluster).unwrap();
        if is_followed {
            self.chain = Some((name.clone(), state));
        }
        name
    }

    /// Returns the path of its file.
    fn add_point(&mut self, minute: u64) -> std::path::PathBuf {
        let (snapshot, (name, last)) = (self.write(minute), self.chain.clone().unwrap());
        let file = Point { snapshot, previous: last.id }.file(&name);
        self.dir.storage.write(&name, file.split_once('/').unwrap().1, Bytes::new()).unwrap();
        history::store(&self.dir, &name, snapshot, &self.cluster).unwrap();
        history::remove(&self.dir, &name, last).unwrap();
        self.chain = Some((name, snapshot));
        self.temp.path().join(file)
    }

    /// Returns the minute of the chosen state, or those that the refusal offers.
    fn choice(&self, choose: impl Fn(&Timeline) -> Result<usize, Failure>) -> Result<u64, Vec<u64>> {
        let timeline = self.timeline();
        let offered = |message: &str| {
            let times = message
                .split("--")
                .skip(1)
                .filter_map(|flag| flag.split([' ', ',']).nth(1))
                .map(|time| time.trim_end_matches('.'));
            times.filter_map(gramme_text::time::parse_iso).map(|time_ms| (time_ms - ms(0)) / 60_000).collect()
        };
        choose(&timeline)
            .map(|state| (timeline.time_ms(state) - ms(0)) / 60_000)
            .map_err(|failure| offered(failure.message()))
    }

    fn newest(&self) -> Result<u64, Vec<u64>> {
        self.choice(|timeline| {
            timeline.newest(&self.dir, Effect::Merges(Some(&self.cluster.known()))).map(Option::unwrap)
        })
    }

    fn at(&self, text: &str) -> Result<u64, Vec<u64>> {
        let now = jiff::Timestamp::from_millisecond(ms(600) as i64).unwrap().to_zoned_datetime(TimeZone::UTC);
        self.choice(|timeline| {
            timeline.at(&self.dir, &UserTime::parse_at(text, &now, now.date()).unwrap(), AT)
        })
    }

    fn restore(&mut self, minute: u64) {
        let timeline = self.timeline();
        let state = timeline.named(&iso(ms(minute)), None).unwrap();
        self.cluster.settled.join(&timeline.settled_by(&self.dir, state, false).unwrap());
    }
}

/// Regression test: a restore took the follower's backup of the empty cluster.
#[test]
fn the_last_state_before_a_loss_is_chosen_until_it_is_restored() {
    let mut site = Site::new();
    site.back_up(1, false);
    site.back_up(2, true);
    site.add_point(3);
    site.lose_data();
    site.back_up(5, true);
    site.back_up(6, false);
    site.add_point(7);
    assert_eq!(site.newest(), Ok(3));
    assert_eq!(
        site.choice(|timeline| timeline.newest(&site.dir, Effect::Writes).map(Option::unwrap)),
        Err(vec![3, 7])
    );
    assert_eq!([site.at("0:04"), site.at("0:08"), site.at(&iso(ms(7)))], [Ok(3), Err(vec![3, 7]), Ok(7)]);

    site.restore(1);
    site.back_up(8, true);
    assert_eq!(site.newest(), Ok(3), "an older backup does not make up for it");
    site.restore(3);
    site.back_up(9, true);
    assert_eq!([site.newest(), site.at("0:10")], [Ok(9), Ok(9)]);
}

#[test]
fn a_restore_passes_on_what_an_earlier_one_has_settled() {
    let (mut site, mut first) = (Site::new(), None);
    for minute in [1, 2] {
        site.back_up(minute, true);
        first.get_or_insert_with(|| site.cluster.held.clone());
        site.lose_data();
        site.restore(minute);
    }
    assert!(site.cluster.known().covers(&first.unwrap()), "another directory may have only the first state");
}

#[test]
fn after_two_losses_each_state_must_be_named() {
    let mut site = Site::new();
    for minute in [1, 2] {
        site.back_up(minute, true);
        site.lose_data();
    }
    assert_eq!(site.newest(), Err(vec![1, 2]));
    site.back_up(3, true);
    assert_eq!(site.newest(), Err(vec![1, 2]));
    site.restore(1);
    assert_eq!(site.newest(), Ok(2));
}

/// Regression test: a point from the future hid all later ones.
#[test]
fn states_keep_their_order_whatever_the_clocks_said() {
    let mut site = Site::new();
    site.back_up(1, true);
    site.add_point(900);
    let name = site.back_up(10, false);
    assert_eq!([site.newest(), site.at("0:11"), site.at(&name)], [Ok(10), Ok(10), Ok(10)]);
    assert_eq!([site.at("0:05"), site.at(&iso(ms(900)))], [Err(vec![1, 900]), Ok(900)]);
    site.back_up(20, true);
    site.add_point(30);
    let name = site.back_up(5, true);
    assert_eq!([site.newest(), site.at(&name)], [Ok(5), Ok(5)]);
    assert_eq!([site.at("0:25"), site.at("0:35")], [Err(vec![20, 5]), Err(vec![30, 5])]);
}

#[test]
fn a_nightly_backup_stands_among_the_points_of_a_follower() {
    let mut site = Site::new();
    site.back_up(1, true);
    site.add_point(2);
    site.back_up(4, false);
    assert_eq!(site.newest(), Ok(4));
    site.add_point(6);
    assert_eq!([site.at("0:03"), site.at("0:05"), site.newest()], [Ok(2), Ok(4), Ok(6)]);
}

/// Regression test: a restore silently took the point before a gap.
#[test]
fn no_choice_passes_over_a_missing_point() {
    for missing in 0..3 {
        let mut site = Site::new();
        site.back_up(10, true);
        let files = [20, 30, 40].map(|minute| site.add_point(minute));
        std::fs::remove_file(&files[missing]).unwrap();
        let sound = 10 + 10 * missing as u64;
        let refusal = Err(vec![sound]);
        for choice in [site.newest(), site.at(&iso(ms(sound + 10))), site.at("0:45")] {
            assert_eq!(choice, refusal);
        }
        assert_eq!(site.at(&iso(ms(sound))), Ok(sound));
        site.back_up(50, true);
        assert_eq!([site.newest(), site.at("0:45")], [Ok(50), refusal]);
    }
}

#[test]
fn damage_does_not_hide_a_loss() {
    for file in ["manifest.json", ".history"] {
        let mut site = Site::new();
        let name = site.back_up(1, true);
        let listing = site.dir.storage.list().unwrap();
        site.dir.storage.remove(listing.keys().find(|path| path.ends_with(file)).unwrap()).unwrap();
        site.lose_data();
        site.back_up(2, true);
        // Regression test: a prune deleted what was left of that backup, and with it the loss.
        Plan::make(&site.dir, &Retention::new(1, None)).unwrap().carry_out(&site.dir, |_| {}).unwrap();
        let expected = if file == ".history" { Ok(1) } else { Err(vec![2]) };
        assert_eq!(site.newest(), expected, "{name}/{file}");
    }
}
