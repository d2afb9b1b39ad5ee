//! A baseline cluster that does the minimum work for three nodes with N=3, R=2 and W=2. The benchmarks compare Gramme with it
//! (`docs/benchmarks.md`).
//!
//! ```text
//! cargo run --release -p gramme-bench --example floor -- 17500
//! ```
//! starts three processes that accept clients at 127.0.0.1:17500, 17501 and 17502. Each keeps a hash map, forwards every GET and SET to
//! both others, and replies when two of the three are done. There are no versions, disks, timeouts or repair. So this is not a store, but a
//! performance bound that no store can beat.

mod map;
mod peer;
mod resp;

use map::Map;
use peer::Peer;
use std::error::Error;
use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use tokio::net::TcpListener;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const NODES: u16 = 3;
/// The offset from a node's client port to its peer port.
const PEER_PORT_OFFSET: u16 = 10;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [port] => start(port.parse()?),
        [port, node] => {
            // The parent holds the other end of stdin, so a node exits when the parent does.
            std::thread::spawn(|| {
                let _ = std::io::stdin().read(&mut [0]);
                std::process::exit(0)
            });
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(serve(port.parse()?, node.parse()?))
        }
        _ => Err("usage: floor PORT".into()),
    }
}

/// Starts each node as a separate process, and kills them all when the first node exits.
fn start(port: u16) -> Result<()> {
    let program = std::env::current_exe()?;
    let node = |node: u16| {
        Command::new(&program).args([port.to_string(), node.to_string()]).stdin(Stdio::piped()).spawn()
    };
    let mut nodes = (0..NODES).map(node).collect::<std::io::Result<Vec<Child>>>()?;
    println!("the clients' ports are {port} to {}", port + NODES - 1);
    // `wait` would close the node's standard input.
    let _inputs: Vec<_> = nodes.iter_mut().map(|node| node.stdin.take()).collect();
    nodes[0].wait()?;
    for node in &mut nodes {
        // Fails if the node has already exited.
        let _ = node.kill();
    }
    Ok(())
}

async fn serve(port: u16, node: u16) -> Result<()> {
    let local = |port: u16| format!("127.0.0.1:{port}");
    let map = Arc::new(Map::new());
    let clients = TcpListener::bind(local(port + node)).await?;
    let peers = TcpListener::bind(local(port + node + PEER_PORT_OFFSET)).await?;
    let others = [1, 2].map(|next| Peer::start(local(port + PEER_PORT_OFFSET + (node + next) % NODES)));
    let replica = map.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = peers.accept().await {
            tokio::spawn(peer::serve(stream, replica.clone()));
        }
    });
    loop {
        let (stream, _) = clients.accept().await?;
        tokio::spawn(resp::serve(stream, map.clone(), others.clone()));
    }
}
