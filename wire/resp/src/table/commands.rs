//! The supported commands. A subcommand is named like `client|id`.

pub(super) mod introspection;

use super::spec::{CommandFamily, KeyPositions, Spec, control, read, write};
use crate::action::{
    Action, ClientAction, ConnectionAction, KeyspaceAction, ScriptAction, TransactionAction,
};
use crate::combine::Operator;
use crate::frame::Frame;
use crate::parse::expiry::{Unit, expire};
use crate::parse::pop::PopType;
use crate::parse::range::By;
use crate::parse::{
    algebra, bit_fields, compound, connection, hash, key, list, pop, pubsub, range, scan, script, set,
    sketch, sorted_set, stream, stream_group, stream_read, string,
};
use crate::pubsub::{PubSubQuery, TopicKind};
use crate::render::Shape::{self, Plain};
use crate::sentinel::SentinelQuery;
use anser_model::types::operation::End::{Back, Front};
use anser_model::types::operation::{
    GroupCommand, KeyCommand, ListCommand, MapCommand, SetCommand, SortedSetCommand, StringCommand,
};

pub(super) static GROUPS: &[CommandFamily] = &[
    CommandFamily { name: "string", category: "@string", specs: STRINGS },
    CommandFamily { name: "bitmap", category: "@bitmap", specs: BITS },
    CommandFamily { name: "hyperloglog", category: "@hyperloglog", specs: SKETCHES },
    CommandFamily { name: "generic", category: "@keyspace", specs: KEYS },
    CommandFamily { name: "hash", category: "@hash", specs: HASHES },
    CommandFamily { name: "set", category: "@set", specs: SETS },
    CommandFamily { name: "sorted-set", category: "@sortedset", specs: SORTED_SETS },
    CommandFamily { name: "list", category: "@list", specs: LISTS },
    CommandFamily { name: "stream", category: "@stream", specs: STREAMS },
    CommandFamily { name: "pubsub", category: "@pubsub", specs: PUBSUB },
    CommandFamily { name: "transactions", category: "@transaction", specs: TRANSACTIONS },
    CommandFamily { name: "scripting", category: "@scripting", specs: SCRIPTS },
    CommandFamily { name: "connection", category: "@connection", specs: CONNECTION },
    CommandFamily { name: "server", category: "@connection", specs: SERVER },
    CommandFamily { name: "sentinel", category: "@connection", specs: SENTINEL },
];

static STRINGS: &[Spec] = &[
    read("get", 2, |r| r.string(StringCommand::Get, Plain)),
    write("set", -3, string::set).conditional_if("with `NX`, `XX` or `GET`"),
    write("setex", 4, |r| string::setex(r, Unit::Seconds)),
    write("psetex", 4, |r| string::setex(r, Unit::Milliseconds)),
    write("getex", -2, string::getex),
    read("mget", -2, string::mget).keys(KeyPositions::ALL),
    write("mset", -3, string::mset).keys(KeyPositions::Range { last: -1, step: 2 }),
    write("msetnx", -3, compound::msetnx).transactional(KeyPositions::Range { last: -1, step: 2 }),
    read("strlen", 2, |r| r.string(StringCommand::Length, Plain)),
    read("getrange", 4, string::getrange),
    read("substr", 4, string::getrange),
    write("incr", 2, |r| r.string(StringCommand::Increment(1), Plain)),
    write("decr", 2, |r| r.string(StringCommand::Increment(-1), Plain)),
    write("incrby", 3, |r| r.string(StringCommand::Increment(r.integer(2)?), Plain)),
    write("decrby", 3, string::decrby),
    write("incrbyfloat", 3, |r| r.string(StringCommand::IncrementDecimal(r.bytes(2)?), Plain)),
    write("setnx", 3, string::setnx).conditional(),
    write("getset", 3, string::getset).conditional(),
    write("getdel", 2, |r| r.string(StringCommand::GetAndDelete, Plain)).conditional(),
    write("append", 3, |r| r.string(StringCommand::Append(r.bytes(2)?), Plain)).conditional(),
    write("setrange", 4, string::setrange).conditional(),
];

static BITS: &[Spec] = &[
    read("getbit", 3, string::getbit),
    read("bitcount", -2, string::bitcount),
    read("bitpos", -3, string::bitpos),
    write("setbit", 4, string::setbit).conditional(),
    write("bitfield", -2, bit_fields::bitfield).conditional_if("with `SET` or `INCRBY`"),
    read("bitfield_ro", -2, bit_fields::bitfield),
];

static SKETCHES: &[Spec] = &[
    write("pfadd", -2, |r| r.string(StringCommand::AddToSketch(r.rest(2).to_vec()), Plain)),
    read("pfcount", -2, sketch::pfcount).keys(KeyPositions::ALL),
    write("pfmerge", -2, sketch::pfmerge).keys(KeyPositions::ALL),
];

static KEYS: &[Spec] = &[
    write("rename", 3, compound::rename).transactional(KeyPositions::TWO),
    write("renamenx", 3, compound::renamenx).transactional(KeyPositions::TWO),
    write("copy", -3, compound::copy).transactional(KeyPositions::TWO),
    write("del", -2, |r| key::count(r, KeyCommand::Delete)).keys(KeyPositions::ALL),
    write("unlink", -2, |r| key::count(r, KeyCommand::Delete)).keys(KeyPositions::ALL),
    read("exists", -2, |r| key::count(r, KeyCommand::Kind)).keys(KeyPositions::ALL),
    read("touch", -2, |r| key::count(r, KeyCommand::Kind)).keys(KeyPositions::ALL),
    read("type", 2, |r| r.any_type(KeyCommand::Kind, Plain)),
    read("ttl", 2, |r| r.any_type(KeyCommand::TimeToLive, Shape::Seconds)),
    read("pttl", 2, |r| r.any_type(KeyCommand::TimeToLive, Plain)),
    read("expiretime", 2, |r| r.any_type(KeyCommand::ExpiryTime, Shape::Seconds)),
    read("pexpiretime", 2, |r| r.any_type(KeyCommand::ExpiryTime, Plain)),
    write("expire", -3, |r| expire(r, Unit::Seconds)),
    write("pexpire", -3, |r| expire(r, Unit::Milliseconds)),
    write("expireat", -3, |r| expire(r, Unit::UnixSeconds)),
    write("pexpireat", -3, |r| expire(r, Unit::UnixMilliseconds)),
    write("persist", 2, |r| r.any_type(KeyCommand::Persist, Plain)),
    read("scan", -2, scan::keyspace).on_keyspace().in_script(),
    read("keys", 2, scan::keys).on_keyspace().in_script(),
    read("dbsize", 1, |_| Ok(Action::Keyspace(KeyspaceAction::Size))).on_keyspace(),
    read("randomkey", 1, |_| Ok(Action::Keyspace(KeyspaceAction::RandomKey))).on_keyspace(),
    write("flushdb", -1, |r| key::flush(r, KeyspaceAction::Flush)).on_keyspace(),
    write("flushall", -1, |r| key::flush(r, KeyspaceAction::FlushAll)).on_keyspace(),
];

static HASHES: &[Spec] = &[
    write("hset", -4, |r| hash::set(r, Plain)),
    write("hmset", -4, |r| hash::set(r, Shape::Ok)),
    write("hdel", -3, |r| r.hash(MapCommand::Remove(r.rest(2).to_vec()), Plain)),
    write("hincrby", 4, hash::incrby),
    write("hincrbyfloat", 4, hash::incrbyfloat),
    read("hget", 3, |r| hash::get(r, Shape::First)),
    read("hmget", -3, |r| hash::get(r, Plain)),
    read("hgetall", 2, |r| r.hash(MapCommand::All, Shape::Map)),
    read("hkeys", 2, |r| r.hash(MapCommand::Fields, Plain)),
    read("hvals", 2, |r| r.hash(MapCommand::Values, Plain)),
    read("hlen", 2, |r| r.hash(MapCommand::Length, Plain)),
    read("hexists", 3, |r| hash::get(r, Shape::FirstExists)),
    read("hstrlen", 3, |r| hash::get(r, Shape::FirstLength)),
    read("hscan", -3, scan::hash),
    read("hrandfield", -2, hash::random),
    write("hsetnx", 4, hash::setnx).conditional(),
];

static SETS: &[Spec] = &[
    write("sadd", -3, |r| r.set(SetCommand::Add(r.rest(2).to_vec()), Plain)),
    write("srem", -3, |r| r.set(SetCommand::Remove(r.rest(2).to_vec()), Plain)),
    read("smembers", 2, |r| r.set(SetCommand::Members, Shape::Set)),
    read("sismember", 3, |r| set::contains(r, Shape::First)),
    read("smismember", -3, |r| set::contains(r, Plain)),
    read("scard", 2, |r| r.set(SetCommand::Length, Plain)),
    read("sscan", -3, scan::set),
    read("srandmember", -2, set::random),
    read("sinter", -2, |r| algebra::sets(r, Operator::Intersection)).keys(KeyPositions::ALL),
    read("sunion", -2, |r| algebra::sets(r, Operator::Union)).keys(KeyPositions::ALL),
    read("sdiff", -2, |r| algebra::sets(r, Operator::Difference)).keys(KeyPositions::ALL),
    read("sintercard", -3, algebra::sintercard).keys(KeyPositions::Counted(1)),
    write("spop", -2, set::pop).conditional(),
    write("smove", 4, compound::smove).transactional(KeyPositions::TWO),
    write("sinterstore", -3, |r| compound::store(r, |r| algebra::sets(r, Operator::Intersection)))
        .transactional(KeyPositions::ALL),
    write("sunionstore", -3, |r| compound::store(r, |r| algebra::sets(r, Operator::Union)))
        .transactional(KeyPositions::ALL),
    write("sdiffstore", -3, |r| compound::store(r, |r| algebra::sets(r, Operator::Difference)))
        .transactional(KeyPositions::ALL),
];

static SORTED_SETS: &[Spec] = &[
    write("zadd", -4, sorted_set::add).conditional_if("with `NX`, `XX`, `GT` or `LT`"),
    write("zincrby", 4, sorted_set::add),
    write("zrem", -3, |r| r.sorted_set(SortedSetCommand::Remove(r.rest(2).to_vec()), Plain)),
    write("zremrangebyscore", 4, |r| range::remove(r, By::Score)),
    write("zremrangebyrank", 4, |r| range::remove(r, By::Rank)),
    write("zremrangebylex", 4, |r| range::remove(r, By::Name)),
    read("zscore", 3, |r| sorted_set::scores(r, Shape::First)),
    read("zmscore", -3, |r| sorted_set::scores(r, Plain)),
    read("zcard", 2, |r| r.sorted_set(SortedSetCommand::Length, Plain)),
    read("zcount", 4, |r| range::count(r, By::Score)),
    read("zlexcount", 4, |r| range::count(r, By::Name)),
    read("zrank", -3, |r| sorted_set::rank(r, Front)),
    read("zrevrank", -3, |r| sorted_set::rank(r, Back)),
    read("zrange", -4, |r| range::read(r, None)),
    read("zrevrange", -4, |r| range::read(r, Some((By::Rank, Back)))),
    read("zrangebyscore", -4, |r| range::read(r, Some((By::Score, Front)))),
    read("zrevrangebyscore", -4, |r| range::read(r, Some((By::Score, Back)))),
    read("zrangebylex", -4, |r| range::read(r, Some((By::Name, Front)))),
    read("zrevrangebylex", -4, |r| range::read(r, Some((By::Name, Back)))),
    read("zscan", -3, scan::sorted_set),
    read("zrandmember", -2, sorted_set::random),
    read("zinter", -3, |r| algebra::sorted_sets(r, Operator::Intersection)).keys(KeyPositions::Counted(1)),
    read("zunion", -3, |r| algebra::sorted_sets(r, Operator::Union)).keys(KeyPositions::Counted(1)),
    read("zdiff", -3, |r| algebra::sorted_sets(r, Operator::Difference)).keys(KeyPositions::Counted(1)),
    read("zintercard", -3, algebra::zintercard).keys(KeyPositions::Counted(1)),
    write("zpopmin", -2, |r| sorted_set::pop(r, Front)).conditional(),
    write("zpopmax", -2, |r| sorted_set::pop(r, Back)).conditional(),
    write("zmpop", -4, |r| pop::many(r, PopType::SortedSet)).keys(KeyPositions::Counted(1)).conditional(),
    write("bzpopmin", -3, |r| pop::one(r, PopType::SortedSet, Front)).blocking(KeyPositions::ALL_BUT_LAST),
    write("bzpopmax", -3, |r| pop::one(r, PopType::SortedSet, Back)).blocking(KeyPositions::ALL_BUT_LAST),
    write("bzmpop", -5, |r| pop::many_blocking(r, PopType::SortedSet)).blocking(KeyPositions::Counted(2)),
    write("zinterstore", -4, |r| compound::store(r, |r| algebra::sorted_sets(r, Operator::Intersection)))
        .transactional(KeyPositions::OneThenCounted),
    write("zunionstore", -4, |r| compound::store(r, |r| algebra::sorted_sets(r, Operator::Union)))
        .transactional(KeyPositions::OneThenCounted),
    write("zdiffstore", -4, |r| compound::store(r, |r| algebra::sorted_sets(r, Operator::Difference)))
        .transactional(KeyPositions::OneThenCounted),
    write("zrangestore", -5, |r| compound::store(r, |r| range::read(r, None)))
        .transactional(KeyPositions::TWO),
];

static LISTS: &[Spec] = &[
    write("lpush", -3, |r| list::push(r, Front)),
    write("rpush", -3, |r| list::push(r, Back)),
    write("lpushx", -3, |r| list::push_if_exists(r, Front)),
    write("rpushx", -3, |r| list::push_if_exists(r, Back)),
    write("linsert", 5, list::insert),
    write("lset", 4, list::set),
    write("lrem", 4, list::remove),
    write("ltrim", 4, |r| r.list(ListCommand::Trim(r.integer(2)?, r.integer(3)?), Plain)),
    read("lrange", 4, |r| r.list(ListCommand::Range(r.integer(2)?, r.integer(3)?), Plain)),
    read("llen", 2, |r| r.list(ListCommand::Length, Plain)),
    read("lindex", 3, list::get),
    read("lpos", -3, list::find),
    write("lpop", -2, |r| list::pop(r, Front)).conditional(),
    write("rpop", -2, |r| list::pop(r, Back)).conditional(),
    write("lmpop", -4, |r| pop::many(r, PopType::List)).keys(KeyPositions::Counted(1)).conditional(),
    write("blpop", -3, |r| pop::one(r, PopType::List, Front)).blocking(KeyPositions::ALL_BUT_LAST),
    write("brpop", -3, |r| pop::one(r, PopType::List, Back)).blocking(KeyPositions::ALL_BUT_LAST),
    write("blmpop", -5, |r| pop::many_blocking(r, PopType::List)).blocking(KeyPositions::Counted(2)),
    write("lmove", 5, compound::lmove).transactional(KeyPositions::TWO),
    write("blmove", 6, compound::lmove).blocking_move(),
    write("rpoplpush", 3, compound::rpoplpush).transactional(KeyPositions::TWO),
    write("brpoplpush", 4, compound::rpoplpush).blocking_move(),
];

static STREAMS: &[Spec] = &[
    write("xadd", -5, stream::add).on_stream(),
    write("xtrim", -4, stream::trim).on_stream(),
    write("xdel", -3, stream::delete).on_stream(),
    write("xsetid", -3, stream::set_id).on_stream(),
    read("xlen", 2, stream::length).on_stream(),
    read("xrange", -4, |r| stream::range(r, Front)).on_stream(),
    read("xrevrange", -4, |r| stream::range(r, Back)).on_stream(),
    read("xread", -4, stream_read::read).on_streams(1),
    write("xreadgroup", -7, stream_read::read).on_streams(4),
    write("xack", -4, stream_group::acknowledge).on_stream(),
    read("xpending", -3, stream_group::pending).on_stream(),
    write("xclaim", -6, stream_group::claim).on_stream(),
    write("xautoclaim", -6, stream_group::auto_claim).on_stream(),
    write("xgroup|create", -5, stream_group::create).on_stream_second(),
    write("xgroup|setid", -5, stream_group::set_id).on_stream_second(),
    write("xgroup|destroy", 4, |r| stream_group::on_group(r, GroupCommand::Destroy)).on_stream_second(),
    write("xgroup|createconsumer", 5, |r| {
        stream_group::on_group(r, GroupCommand::CreateConsumer(r.bytes(4)?))
    })
    .on_stream_second(),
    write("xgroup|delconsumer", 5, |r| stream_group::on_group(r, GroupCommand::DeleteConsumer(r.bytes(4)?)))
        .on_stream_second(),
    control("xgroup|help", 2, introspection::help),
    read("xinfo|stream", -3, stream_group::info).on_stream_second(),
    read("xinfo|groups", 3, stream_group::groups).on_stream_second(),
    read("xinfo|consumers", 4, |r| stream_group::on_group(r, GroupCommand::Consumers)).on_stream_second(),
    control("xinfo|help", 2, introspection::help),
];

static PUBSUB: &[Spec] = &[
    control("publish", 3, pubsub::publish).in_script(),
    control("subscribe", -2, |r| pubsub::subscribe(r, TopicKind::Channel)),
    control("psubscribe", -2, |r| pubsub::subscribe(r, TopicKind::Pattern)),
    control("unsubscribe", -1, |r| pubsub::unsubscribe(r, TopicKind::Channel)),
    control("punsubscribe", -1, |r| pubsub::unsubscribe(r, TopicKind::Pattern)),
    control("pubsub|channels", -2, pubsub::channels),
    control("pubsub|numsub", -2, |r| pubsub::query(PubSubQuery::Subscribers(r.rest(2).to_vec()))),
    control("pubsub|numpat", 2, |_| pubsub::query(PubSubQuery::Patterns)),
    control("pubsub|help", 2, introspection::help),
];

static TRANSACTIONS: &[Spec] = &[
    control("multi", 1, |_| Ok(Action::Transaction(TransactionAction::Multi))),
    control("exec", 1, |_| Ok(Action::Transaction(TransactionAction::Exec))),
    control("discard", 1, |_| Ok(Action::Transaction(TransactionAction::Discard))),
    control("unwatch", 1, |_| Ok(Action::Transaction(TransactionAction::Unwatch))),
    control("watch", -2, key::watch).keys(KeyPositions::ALL).conditional(),
];

static SCRIPTS: &[Spec] = &[
    control("eval", -3, script::eval).keys(KeyPositions::Counted(2)).conditional_if("if the script writes"),
    control("evalsha", -3, script::evalsha)
        .keys(KeyPositions::Counted(2))
        .conditional_if("if the script writes"),
    control("eval_ro", -3, script::eval).keys(KeyPositions::Counted(2)),
    control("evalsha_ro", -3, script::evalsha).keys(KeyPositions::Counted(2)),
    control("script|load", 3, |r| Ok(Action::Script(ScriptAction::Load(r.bytes(2)?)))),
    control("script|exists", -3, script::exists),
    control("script|flush", -2, script::flush),
    control("script|help", 2, introspection::help),
    control("function|flush", -2, script::flush_functions),
    control("function|list", -2, script::list_functions),
    control("function|help", 2, introspection::help),
];

static CONNECTION: &[Spec] = &[
    control("hello", -1, connection::hello).before_login(),
    control("auth", -2, connection::auth).before_login(),
    control("quit", -1, |_| Ok(Action::Connection(ConnectionAction::Quit))).before_login(),
    control("reset", 1, |_| Ok(Action::Connection(ConnectionAction::Reset))).before_login(),
    control("ping", -1, connection::ping).in_script(),
    control("echo", 2, |r| Ok(Action::Reply(Frame::Bulk(r.bytes(1)?)))).in_script(),
    control("select", 2, connection::select).in_script(),
    control("wait", 3, connection::wait),
    control("waitaof", 4, connection::waitaof),
    control("client|setname", 3, connection::set_name),
    control("client|getname", 2, |_| connection::client(ClientAction::GetName)),
    control("client|setinfo", 4, connection::set_info),
    control("client|id", 2, |_| connection::client(ClientAction::Id)),
    control("client|info", 2, |_| connection::client(ClientAction::Info)),
    control("client|list", -2, connection::list_clients),
    control("client|no-evict", 3, connection::ignored_switch),
    control("client|no-touch", 3, connection::ignored_switch),
    control("client|help", 2, introspection::help),
];

static SERVER: &[Spec] = &[
    control("time", 1, connection::time).in_script(),
    control("info", -1, connection::info).in_script(),
    control("role", 1, |_| Ok(Action::Connection(ConnectionAction::Role))),
    control("config|get", -3, connection::config_get),
    control("config|help", 2, introspection::help),
    read("memory|usage", -3, key::memory_usage).keys(KeyPositions::Second),
    control("memory|help", 2, introspection::help),
    control("command", -1, introspection::info),
    control("command|count", 2, introspection::count),
    control("command|info", -2, introspection::info),
    control("command|docs", -2, introspection::docs),
    control("command|list", -2, introspection::list),
    control("command|getkeys", -3, introspection::keys),
    control("command|help", 2, introspection::help),
];

static SENTINEL: &[Spec] = &[
    control("sentinel|get-master-addr-by-name", 3, |r| {
        let is_lower_case = !r.bytes(1)?.iter().any(u8::is_ascii_uppercase);
        connection::sentinel(SentinelQuery::Address { name: r.bytes(2)?, is_lower_case })
    }),
    control("sentinel|masters", 2, |_| connection::sentinel(SentinelQuery::Masters)),
    control("sentinel|master", 3, |r| connection::sentinel(SentinelQuery::Master(r.bytes(2)?))),
    control("sentinel|replicas", 3, |r| connection::sentinel(SentinelQuery::Replicas(r.bytes(2)?))),
    control("sentinel|slaves", 3, |r| connection::sentinel(SentinelQuery::Replicas(r.bytes(2)?))),
    control("sentinel|sentinels", 3, |r| connection::sentinel(SentinelQuery::Sentinels(r.bytes(2)?))),
    control("sentinel|myid", 2, |_| connection::sentinel(SentinelQuery::OwnId)),
    control("sentinel|help", 2, introspection::help),
];
