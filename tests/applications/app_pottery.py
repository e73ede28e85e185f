"""Pottery: its containers, Bloom filter, HyperLogLog and ID generator."""

import pottery
import redis

import harness


def check():
    first, second = (redis.from_url(harness.url(node)) for node in range(2))
    squares = {str(number): number * number for number in range(3000)}
    pottery.RedisDict(squares, redis=first, key="squares")
    assert sorted(pottery.RedisDict(redis=second, key="squares")) == sorted(squares)
    odd = pottery.RedisSet([1, 3, 5], redis=first)
    assert odd.intersection(pottery.RedisSet([2, 3, 5], redis=first)) == {3, 5}
    deque = pottery.RedisDeque("abc", redis=first)
    deque.rotate()
    assert list(deque) == list("cab")
    seen = pottery.BloomFilter(["ada"], num_elements=1000, false_positives=0.001, redis=first)
    assert "ada" in seen and "bob" not in seen
    assert [next(pottery.NextID(masters={client})) for client in (first, second)] == [1, 2]
    visitors = pottery.HyperLogLog(["ada", "bob"], redis=first)
    assert len(visitors.union(pottery.HyperLogLog(["bob", "eve"], redis=first), redis=first)) == 3
