//! A node with two shards. Each has its own scripted world, and their clocks advance together.

use super::*;

pub struct TwoShards {
    pub first: Harness,
    pub second: Harness,
}

impl TwoShards {
    /// Starts node 1 of a cluster of this size, and lets it settle.
    pub fn new(nodes: u64) -> TwoShards {
        let template = Harness::layout(3).members()[0].clone();
        let member = |id| Member {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("n{id}:1"),
            http: format!("n{id}:2"),
            ..template.clone()
        };
        let layout =
            Arc::new(Layout::first((1..=nodes).map(member).collect(), 3, 256).expect("a sound layout"));
        let [first, second] = [0, 1].map(|shard| {
            let options = Options {
                fact: NodeFact { name: "n1".to_string(), ..NodeFact::default() },
                id: NodeId(1),
                layout: layout.clone(),
                shard,
                shards: 2,
                store: StoreId(1),
                directory: DataState::Complete,
                is_copy: false,
                remembered: Default::default(),
                cache_bytes: 1 << 20,
                hint_bytes_max: 1 << 20,
                timeouts: Default::default(),
                upkeep: Upkeep::default(),
                exchange: false,
                mixes_paths: false,
                is_eventual: false,
                large_from_keys: gramme_core::limits::BULK_FROM,
            };
            let world = World::new(MemoryEngine::new(), shard as u64);
            Harness::run(world, options, (1..=nodes).map(NodeId).collect(), 3)
        });
        let node = TwoShards { first, second };
        node.pass_ms(2_000);
        node.both().iter().for_each(|shard| _ = shard.take_pings());
        node
    }

    pub fn both(&self) -> [&Harness; 2] {
        [&self.first, &self.second]
    }

    pub fn pass_ms(&self, ms: u64) {
        for _ in 0..ms / 50 {
            self.both().iter().for_each(|shard| shard.pass_ms(50));
            self.deliver_facts();
        }
    }

    /// Gives the second shard what the first has sent to it.
    pub fn deliver_facts(&self) {
        self.first.world.facts.take().into_iter().for_each(|fact| self.second.post(Event::Fact(fact)));
    }
}

impl Harness {
    /// Returns how many pings and clock polls the shard has sent. Discards all its messages.
    pub fn take_pings(&self) -> usize {
        self.world.sent.take().iter().filter(|sent| sent.body == Body::Request(PeerRequest::Ping)).count()
    }
}
