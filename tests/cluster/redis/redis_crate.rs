//! The unmodified `redis` crate, in both protocol versions. `tests/redis` covers the clients in other
//! languages.

use super::{AVAILABLE, Gateways, LINEARIZABLE};
use ::redis::{Client, Commands, Connection, RedisResult, Script};
use std::collections::BTreeMap;

#[test]
fn redis_crate_works_unmodified() {
    let gateways = Gateways::start();
    for (database, protocol) in [(AVAILABLE, 2), (AVAILABLE, 3), (LINEARIZABLE, 2), (LINEARIZABLE, 3)] {
        let url = format!("{}?protocol=resp{protocol}", gateways.url(protocol % 3, database));
        let mut connection = Client::open(url).and_then(|client| client.get_connection()).expect("connects");
        use_each_feature(&mut connection).expect("every command succeeds");
    }
}

fn use_each_feature(connection: &mut Connection) -> RedisResult<()> {
    ::redis::cmd("FLUSHDB").exec(connection)?;
    let mut pipeline = ::redis::pipe();
    pipeline.set_ex("name", "Ada", 60).ignore().incr("visits", 2).hset("cart", "tea", 3).ignore();
    pipeline.hgetall("cart").zadd("board", "ada", 1.5).ignore().zrange_withscores("board", 0, -1);
    let replies: (i64, BTreeMap<String, i64>, Vec<(String, f64)>) = pipeline.query(connection)?;
    assert_eq!(replies, (2, [("tea".into(), 3)].into(), vec![("ada".into(), 1.5)]));

    let (doubled,): (i64,) = ::redis::transaction(connection, &["visits"], |connection, transaction| {
        let visits: i64 = connection.get("visits")?;
        transaction.set("visits", 2 * visits).ignore().get("visits").query(connection)
    })?;
    assert_eq!(doubled, 4);

    let script = Script::new("return redis.call('INCRBY', KEYS[1], ARGV[1])");
    assert_eq!(script.key("visits").arg(5).invoke::<i64>(connection)?, 9);

    let mut keys: Vec<String> = connection.scan()?.collect::<RedisResult<_>>()?;
    keys.sort();
    assert_eq!(keys, ["board", "cart", "name", "visits"]);
    let error = connection.lpush::<_, _, i64>("name", "x").expect_err("a string is not a list");
    assert_eq!(error.code(), Some("WRONGTYPE"));
    Ok(())
}
