//! Tests of blocking Redis commands.

use crate::cluster::{Cluster, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::Redis;
use std::collections::BTreeSet;
use std::net::{Shutdown, TcpStream};

#[test]
fn a_client_waits_until_there_is_an_item() {
    let cluster = Cluster::start(&THREE);
    let mut producer = Redis::connect(cluster.resp(0));
    for (node, [blocking, push, reply]) in [
        ["BLPOP none jobs 20", "RPUSH jobs one", "[jobs one]"],
        ["BRPOP jobs 0", "LPUSH jobs two", "[jobs two]"],
        ["BLMOVE jobs busy LEFT RIGHT 20", "RPUSH jobs three", "three"],
        ["BLMPOP 20 2 none jobs LEFT COUNT 9", "RPUSH jobs four five", "[jobs [four five]]"],
        ["BZPOPMIN due 20", "ZADD due 7 six", "[due six 7]"],
        ["XREAD BLOCK 20000 STREAMS news $", "XADD news 9-1 a b", "[[news [[9-1 [a b]]]]]"],
    ]
    .into_iter()
    .enumerate()
    {
        let mut worker = Redis::connect(cluster.resp(node % 3));
        // Commands later in the pipeline wait too.
        worker.send(format!("{blocking}\r\nPING\r\n").as_bytes());
        let mut observer = Redis::connect(cluster.resp(node % 3));
        while !observer.call("INFO clients").contains("blocked_clients:1") {}
        producer.call(push);
        assert_eq!(
            (worker.read_reply(), worker.read_reply()),
            (reply.to_owned(), "+PONG".to_owned()),
            "{blocking}"
        );
    }
    transcript(&mut producer, &[("LRANGE busy 0 -1", "[three]"), ("EXISTS jobs due", ":0")]);
}

#[test]
pub(crate) fn waiting_has_an_end_and_transactions_do_not_wait() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("BLPOP none 0.01", "(nil)"),
            ("BLMOVE none busy LEFT RIGHT 0.01", "(nil)"),
            ("BLPOP none x", "-ERR timeout is not a float or out of range"),
            ("BLPOP none -1", "-ERR timeout is negative"),
            ("SET text 1", "+OK"),
            ("BLPOP text 0", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("MULTI", "+OK"),
            ("BLPOP none 0", "+QUEUED"),
            ("EXEC", "[(nil)]"),
            ("RPUSH jobs a b", ":2"),
            ("BLPOP none jobs 0", "[jobs a]"),
        ],
    );
}

/// The longest-waiting client gets the next item, and a disconnected client gets none.
#[test]
fn each_item_goes_to_one_of_those_who_wait() {
    let cluster = Cluster::start(&ONE);
    let mut workers: Vec<Redis> = (0..5).map(|_| Redis::connect(cluster.resp(0))).collect();
    workers.iter_mut().for_each(|worker| worker.send(b"BLPOP jobs 0\r\n"));
    let mut producer = Redis::connect(cluster.resp(0));
    while !producer.call("INFO clients").contains("blocked_clients:5") {}
    drop(workers.remove(2));
    while !producer.call("INFO clients").contains("blocked_clients:4") {}
    producer.call("RPUSH jobs 1 2 3 4 5");
    let taken: BTreeSet<String> = workers.iter_mut().map(|worker| worker.read_reply()).collect();
    assert_eq!(taken.len(), 4, "{taken:?}");
    transcript(&mut producer, &[("LLEN jobs", ":1")]);
}

#[test]
fn workers_get_the_jobs_of_busy_producers_once_and_in_order() {
    let cluster = Cluster::start(&ONE);
    let (address, each) = (cluster.resp(0), 60);
    let taken: Vec<Vec<String>> = std::thread::scope(|threads| {
        for producer in 0..3 {
            let mut redis = Redis::connect(address);
            threads.spawn(move || {
                (0..each).for_each(|n| _ = redis.call(&format!("LPUSH jobs {producer}-{n:02}")))
            });
        }
        let worker = |mut redis: Redis| move || (0..each).map(|_| redis.call("BRPOP jobs 0")).collect();
        let workers = [(); 3].map(|()| threads.spawn(worker(Redis::connect(address))));
        workers.into_iter().map(|worker| worker.join().unwrap()).collect()
    });
    for (jobs, producer) in taken.iter().flat_map(|jobs| (0..3).map(move |producer| (jobs, producer))) {
        assert!(
            jobs.iter().filter(|job| job.starts_with(&format!("[jobs {producer}-"))).is_sorted(),
            "{jobs:?}"
        );
    }
    assert_eq!(
        taken.iter().flatten().filter(|job| job.starts_with("[jobs ")).collect::<BTreeSet<_>>().len(),
        3 * each
    );
}

/// The reply does not fit in the socket buffers, so the node knows that the worker has not received it.
#[test]
fn jobs_that_their_worker_has_not_read_come_back() {
    let cluster = Cluster::start(&THREE);
    let mut producer = Redis::connect(cluster.resp(0));
    let job = "j".repeat(1_000_000);
    let jobs = 20;
    for _ in 0..jobs {
        producer.send(format!("*3\r\n$5\r\nRPUSH\r\n$4\r\njobs\r\n${}\r\n{job}\r\n", job.len()).as_bytes());
        producer.read_reply();
    }
    let worker = TcpStream::connect(cluster.resp(1)).unwrap();
    Redis::over(&worker).send(format!("BLMPOP 0 1 jobs LEFT COUNT {jobs}\r\n").as_bytes());
    let mut first = [0];
    worker.peek(&mut first).unwrap();
    assert_eq!(first, *b"*", "the reply has begun");
    drop(worker);
    assert_eq!(producer.call("BLPOP jobs 0"), format!("[jobs {job}]"));
    transcript(&mut producer, &[("LLEN jobs", &format!(":{}", jobs - 1))]);
}

/// Three workers pop a job and immediately close their connections. Only the last one is gone before it has read the reply.
#[test]
pub(crate) fn only_the_job_of_a_worker_that_is_gone_comes_back() {
    let cluster = Cluster::start(&THREE);
    let mut producer = Redis::connect(cluster.resp(0));
    producer.call("RPUSH jobs quit half-closed gone");
    assert_eq!(producer.call("CONFIG SET notify-keyspace-events El"), "+OK");
    let mut quits = Redis::connect(cluster.resp(1));
    quits.send(b"BLPOP jobs 0\r\nQUIT\r\n");
    assert_eq!(quits.read_reply(), "[jobs quit]");

    let socket = TcpStream::connect(cluster.resp(1)).unwrap();
    let mut half_closed = Redis::over(&socket);
    half_closed.send(b"BLPOP jobs 0\r\n");
    socket.shutdown(Shutdown::Write).unwrap();
    assert_eq!(half_closed.read_reply(), "[jobs half-closed]");

    let mut subscriber = Redis::connect(cluster.resp(0));
    subscriber.call("SUBSCRIBE __keyevent@0__:lpop");
    // Corked, so that the command and the end of the connection arrive in one packet.
    let gone = TcpStream::connect(cluster.resp(1)).unwrap();
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&gone).set_tcp_cork(true).unwrap();
    Redis::over(gone).send(b"BLPOP jobs 0\r\n");
    assert_eq!(subscriber.read_reply(), "[message __keyevent@0__:lpop jobs]");
    assert_eq!(producer.call("BLPOP jobs 20"), "[jobs gone]");
    transcript(&mut producer, &[("LLEN jobs", ":0")]);
}
