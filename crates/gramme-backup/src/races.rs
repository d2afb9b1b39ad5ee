//! Runs creates and prunes against a model of S3 one request at a time, and pauses or kills them between requests.

use super::dir::{BackupDir, names};
use super::keys::Keys;
use super::open::OpenBackup;
use super::prune::{Plan, Retention};
use super::read::PartitionRows;
use super::save::Target;
use super::storage::{Listing, MANIFEST, STARTED, Storage, Upload, range_of};
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_core::{ClusterId, Key};
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;

type Objects = BTreeMap<String, Bytes>;

/// One command's connection to the bucket.
struct Connection {
    objects: Arc<Mutex<Objects>>,
    /// Blocks a request until the test allows it. Fails once the command is killed.
    turn: Box<dyn Fn() -> Option<()> + Send + Sync>,
}

impl Connection {
    fn request(&self) -> Result<MutexGuard<'_, Objects>, Failure> {
        (self.turn)().ok_or_else(|| Failure::failed("killed"))?;
        Ok(self.objects.lock().unwrap())
    }
}

impl Storage for Connection {
    fn location(&self) -> String {
        "s3://model".to_string()
    }

    fn has_references(&self) -> bool {
        true
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn list(&self) -> Result<Listing, Failure> {
        Ok(self.request()?.iter().map(|(file, bytes)| (file.clone(), bytes.len() as u64)).collect())
    }

    fn list_backup(&self, _backup: &str) -> Result<Listing, Failure> {
        unreachable!("these tests have no follower")
    }

    fn read(&self, file: &str) -> Result<Option<Bytes>, Failure> {
        Ok(self.request()?.get(file).cloned())
    }

    fn read_at(&self, file: &str, offset: u64, len: usize) -> Result<Option<Bytes>, Failure> {
        Ok(self.read(file)?.map(|bytes| range_of(&bytes, offset, len)))
    }

    fn upload(&self, _backup: &str, _file: &str) -> Result<Box<dyn Upload + '_>, Failure> {
        unreachable!("the files of these tests are small")
    }

    fn remove(&self, file: &str) -> Result<(), Failure> {
        self.request()?.remove(file);
        Ok(())
    }

    fn claim(&self, backup: &str) -> Result<bool, Failure> {
        Ok(self.request()?.insert(format!("{backup}/{STARTED}"), Bytes::new()).is_none())
    }

    fn write(&self, backup: &str, file: &str, bytes: Bytes) -> Result<String, Failure> {
        let file = format!("{backup}/{file}");
        self.request()?.insert(file.clone(), bytes);
        Ok(file)
    }

    fn share(&self, _backup: &str, earlier: &str) -> Result<String, Failure> {
        Ok(earlier.to_string())
    }

    fn publish(&self, backup: &str, manifest: Bytes) -> Result<(), Failure> {
        self.write(backup, MANIFEST, manifest).map(drop)
    }

    fn abandon(&self, _backup: &str) {}
}

#[derive(Clone, Default)]
struct Bucket {
    objects: Arc<Mutex<Objects>>,
    /// The backups whose `create` has reported success.
    reported: Arc<Mutex<Vec<String>>>,
}

/// A command on its own thread, which waits before each request.
struct Command {
    waiting: Receiver<SyncSender<()>>,
    next: Option<SyncSender<()>>,
    thread: JoinHandle<Result<(), Failure>>,
}

impl Command {
    /// Lets the command make one request, and waits until it is ready for another or has ended.
    fn step(&mut self) {
        if let Some(next) = self.next.take() {
            next.send(()).unwrap();
            self.next = self.waiting.recv().ok();
        }
    }

    fn kill(self) -> Result<(), Failure> {
        drop((self.waiting, self.next));
        self.thread.join().unwrap()
    }

    fn finish(mut self) -> Result<(), Failure> {
        while self.next.is_some() {
            self.step();
        }
        self.kill()
    }
}

impl Bucket {
    fn connect(&self, turn: impl Fn() -> Option<()> + Send + Sync + 'static) -> BackupDir {
        BackupDir { storage: Arc::new(Connection { objects: self.objects.clone(), turn: Box::new(turn) }) }
    }

    fn start(&self, work: impl FnOnce(BackupDir) -> Result<(), Failure> + Send + 'static) -> Command {
        let (requests, waiting) = sync_channel(1);
        let backup_dir = self.connect(move || {
            let (allow, allowed) = sync_channel(1);
            requests.send(allow).ok()?;
            allowed.recv().ok()
        });
        let thread = std::thread::spawn(move || work(backup_dir));
        Command { next: waiting.recv().ok(), waiting, thread }
    }

    /// Starts a backup of one partition, which shares the previous backup's file unless it is `full`.
    fn create(&self, day: u32, full: bool) -> Command {
        let reported = self.reported.clone();
        self.start(move |backup_dir| {
            let cluster: ClusterId = "0".repeat(32).parse().ok().unwrap();
            let target = Target::begin(
                backup_dir,
                &format!("202601{day:02}T000000Z"),
                cluster,
                1,
                full,
                Keys::default(),
            )?;
            let record = gramme_core::codec::encode_record(&gramme_core::Record::default());
            let rows = || [Ok((Key::new("b", b"k").unwrap(), record.clone()))].into_iter();
            let parts = vec![target.save(0, rows, None)?.part];
            let manifest = target.manifest(parts);
            target.backup.complete(&manifest)?;
            reported.lock().unwrap().push(manifest.name);
            Ok(())
        })
    }

    fn prune(&self) -> Command {
        self.start(|backup_dir| {
            Plan::make(&backup_dir, &Retention::new(1, None))?.carry_out(&backup_dir, |_| {})
        })
    }

    /// Checks that a reported backup can be restored, unless it was pruned in favour of a newer one that can.
    fn check(&self, context: &str) {
        let backup_dir = self.connect(|| Some(()));
        let listing = backup_dir.storage.list().unwrap();
        let listed = names(&listing);
        let restores = |name: &str| {
            let manifest = backup_dir.manifest(name).unwrap();
            let backup = OpenBackup::open(backup_dir.clone(), manifest, None).unwrap();
            PartitionRows::check(&backup, &backup.manifest.parts[0]).is_ok()
        };
        for name in self.reported.lock().unwrap().iter().map(String::as_str) {
            let is_safe = match listed.contains(&name) {
                true => restores(name),
                false => listed.iter().any(|newer| *newer > name && restores(newer)),
            };
            assert!(is_safe, "{context}: {name} is lost in {listing:?}");
        }
    }
}

/// Pauses an incremental backup, lets a full one overtake it, and pauses a prune that then deletes the files that the first one builds on.
/// Calls `resume` with the paused backup and prune, for every pair of requests at which they can pause.
fn after_every_pause(resume: impl Fn(&Bucket, Command, Command)) {
    for create_steps in 0..10 {
        for prune_steps in 0..13 {
            let bucket = Bucket::default();
            bucket.create(1, true).finish().unwrap();
            let mut slow = bucket.create(3, false);
            (0..create_steps).for_each(|_| slow.step());
            bucket.create(2, true).finish().unwrap();
            let mut prune = bucket.prune();
            (0..prune_steps).for_each(|_| prune.step());
            resume(&bucket, slow, prune);
            bucket.check(&format!("{create_steps} and {prune_steps} steps"));
        }
    }
}

#[test]
fn a_backup_is_not_reported_if_a_paused_prune_deletes_its_files_later() {
    after_every_pause(|_, slow, prune| {
        drop(slow.finish());
        prune.finish().unwrap();
    });
}

#[test]
fn a_second_prune_does_not_keep_a_doomed_backup_in_place_of_a_good_one() {
    after_every_pause(|bucket, mut slow, mut prune| {
        slow.step();
        bucket.prune().finish().unwrap();
        prune.step();
        drop(slow.finish());
        prune.finish().unwrap();
    });
}

#[test]
fn killed_commands_do_not_stop_the_next_backup_and_their_remains_are_pruned() {
    after_every_pause(|bucket, mut slow, prune| {
        drop(prune.kill());
        slow.step();
        drop(slow.kill());
        bucket.create(4, false).finish().unwrap();
        bucket.create(5, true).finish().unwrap();
        (0..2).for_each(|_| bucket.prune().finish().unwrap());
        let objects = bucket.objects.lock().unwrap();
        assert!(objects.keys().all(|file| file.starts_with("20260105")), "{:?}", objects.keys());
    });
}

#[test]
fn a_prune_does_not_disturb_the_only_running_backup() {
    for create_steps in 0..12 {
        let bucket = Bucket::default();
        (1..3).for_each(|day| bucket.create(day, true).finish().unwrap());
        let mut running = bucket.create(3, false);
        (0..create_steps).for_each(|_| running.step());
        bucket.prune().finish().unwrap();
        running.finish().unwrap();
        bucket.check(&format!("{create_steps} steps"));
    }
}
