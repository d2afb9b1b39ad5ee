"""For redis-clients.py: prints when each cached read began and its value, or the keys of a cluster scan."""

import importlib
import sys
import time

redis, task, port = importlib.import_module("redis"), sys.argv[1], int(sys.argv[2])
if task == "scan":
    for key in redis.RedisCluster("127.0.0.1", port).scan_iter("bench:*", count=1000):
        print(key.decode())
else:
    db = redis.Redis("127.0.0.1", port, protocol=3, cache_config=importlib.import_module("redis.cache").CacheConfig())
    while True:
        time.sleep(0.02)
        print(time.time(), int(db.get("cached") or 0), flush=True)
