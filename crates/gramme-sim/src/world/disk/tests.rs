//! Tests of the simulated disk.

use super::*;
use gramme_storage::LOSS_ROW;

fn disk(seed: u64) -> Disk {
    let profile = DiskProfile {
        sync_us: 100,
        read_waits_permille: 0,
        read_us: 10,
        reads_see_waiting: false,
        is_log: false,
        has_index: false,
        names_damaged_rows: false,
        write_mb_per_s: 0,
    };
    Disk::new(seed, 0, profile)
}

fn batch(partition: u8, n: u8) -> Batch {
    let mut batch = Batch::new();
    batch.set(vec![0, partition, b'a', n], vec![n]);
    batch.set(vec![0, partition, b'b', n], vec![n]);
    batch
}

fn append(disk: &mut Disk, batch: Batch) -> oneshot::Receiver<Result<(), EngineError>> {
    let (sender, receiver) = oneshot::channel();
    disk.append(batch, sender).expect("a healthy disk accepts it");
    receiver
}

#[test]
fn a_batch_is_durable_only_when_its_sync_has_ended() {
    let mut disk = disk(1);
    let mut first = append(&mut disk, batch(0, 1));
    let mut second = append(&mut disk, batch(0, 2));
    let (results, next) = disk.end_sync();
    results.into_iter().for_each(|(sender, result)| sender.send(result).expect("somebody waits"));
    assert_eq!(first.try_recv(), Ok(Ok(())));
    assert!(second.try_recv().is_err(), "it came while the sync was under way and waits for the next");
    assert!(next.is_some());
    assert_eq!(disk.rows().len(), 2);
}

/// Regression test: two shards took turns at a slow disk, which then seemed twice as slow, and lost its partitions.
#[test]
fn a_slow_disk_waits_for_the_shard_whose_sync_has_just_ended() {
    let mut disk = disk(1);
    disk.condition.sync_delay_ms = 60;
    (0..2).for_each(|shard| drop(append(&mut disk, batch(shard, 1))));
    assert_eq!(disk.end_sync().1, Some(1_000_000));
    drop(append(&mut disk, batch(0, 2)));
    assert!(disk.end_sync().0.is_empty());
    assert!(matches!(disk.end_sync(), (results, None) if results.len() == 2));
}

#[test]
fn a_crash_leaves_a_prefix_of_each_partition_and_every_batch_whole() {
    let mut survivors = BTreeSet::new();
    for seed in 0..200 {
        let mut disk = disk(seed);
        for n in 0..4 {
            for partition in [0, 1] {
                drop(append(&mut disk, batch(partition, n)));
            }
        }
        drop(disk.crash(true));
        let survivors_in = |partition: u8| {
            let kept: Vec<u8> = disk
                .rows()
                .keys()
                .filter(|key| key[1] == partition && key[2] == b'a')
                .map(|key| key[3])
                .collect();
            let twins = disk.rows().keys().filter(|key| key[1] == partition && key[2] == b'b').count();
            assert_eq!(kept.len(), twins, "seed {seed}: every batch is whole");
            let prefix: Vec<u8> = (0..kept.len() as u8).collect();
            assert_eq!(kept, prefix, "seed {seed}: no batch survives without those before it");
            kept.len()
        };
        survivors.insert((survivors_in(0), survivors_in(1)));
    }
    assert!(survivors.contains(&(0, 0)) && survivors.contains(&(4, 4)));
    assert!(survivors.iter().any(|(a, b)| a != b), "partitions survive independently");
}

#[test]
fn a_failed_sync_closes_the_store_to_writes_until_a_restart() {
    let mut disk = disk(1);
    disk.condition.next_sync_fails = true;
    let mut waiting = append(&mut disk, batch(0, 1));
    disk.end_sync().0.into_iter().for_each(|(sender, result)| sender.send(result).expect("somebody waits"));
    assert!(matches!(waiting.try_recv(), Ok(Err(EngineError::Poisoned(_)))));
    let (sender, _receiver) = oneshot::channel();
    assert!(matches!(disk.append(batch(0, 2), sender), Err(EngineError::Poisoned(_))));
    drop(disk.crash(false));
    drop(append(&mut disk, batch(0, 3)));
}

#[test]
fn a_full_disk_takes_what_its_users_make_room_for() {
    let mut disk = disk(1);
    let mut large = Batch::new();
    large.set(vec![0, 0, b'k'], vec![1; 3000]);
    drop(append(&mut disk, large.clone()));
    disk.end_sync();
    disk.fill(true);
    assert!(disk.is_low_on_space());
    let mut other = Batch::new();
    other.set(vec![0, 0, b'l'], vec![1; 2990]);
    let (sender, _receiver) = oneshot::channel();
    assert_eq!(disk.append(other.clone(), sender), Err(EngineError::Full));
    let mut removal = Batch::new();
    removal.remove(vec![0, 0, b'k']);
    drop(append(&mut disk, removal));
    disk.end_sync();
    assert!(!disk.is_low_on_space());
    drop(append(&mut disk, other));
}

/// The restarted process sees the last group in memory, although it is not on disk.
#[test]
fn a_log_outlives_a_failed_sync_a_restart_and_a_power_cut() {
    let profile = DiskProfile { is_log: true, ..disk(1).profile };
    let mut disk = Disk::new(1, 0, profile);
    drop(append(&mut disk, batch(0, 1)));
    disk.end_sync();
    disk.condition.next_sync_fails = true;
    drop(append(&mut disk, batch(0, 2)));
    disk.end_sync();
    drop(disk.crash(false));
    drop(append(&mut disk, batch(0, 3)));
    disk.end_sync();
    let rows = disk.rows().clone();
    drop(disk.crash(true));
    assert_eq!(*disk.rows(), rows);
}

#[test]
fn a_log_that_has_lost_a_key_tells_its_node() {
    let reports_loss = |seed: &u64| {
        let profile = DiskProfile { is_log: true, ..disk(1).profile };
        let mut disk = Disk::new(*seed, 0, profile);
        for n in 0..6 {
            drop(append(&mut disk, batch(0, n)));
            disk.end_sync();
        }
        disk.corrupt(true, |_| true);
        drop(disk.crash(true));
        disk.rows().contains_key(&LOSS_ROW[..])
    };
    let reported = (0..100).filter(reports_loss).count();
    assert!(reported > 20, "{reported} of 100");
}
