//! The supported commands. A subcommand is named like `client|id`.
//!
//! Each row has a command's name, its arity, its [role](super::role), the keyspaces that it works in, the
//! positions of its keys, and its parser. No column has a default.

pub(super) mod introspection;

use super::role::CommandRole::{
    BlockingRead, BlockingWrite, Control, Flush, Login, Logout, Ping, Publish, Query, Read, Report,
    Subscribe, Survey, Write,
};
use super::spec::CommandClass::{Conditional, ConditionalIf, Merged, Transactional};
use super::spec::{CommandFamily, KeyPositions as Keys, Spec, spec};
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
    spec("get", 2, Read, Merged, Keys::ONE, |r| r.string(StringCommand::Get, Plain)),
    spec("set", -3, Write, ConditionalIf("with `NX`, `XX` or `GET`"), Keys::ONE, string::set),
    spec("setex", 4, Write, Merged, Keys::ONE, |r| string::setex(r, Unit::Seconds)),
    spec("psetex", 4, Write, Merged, Keys::ONE, |r| string::setex(r, Unit::Milliseconds)),
    spec("getex", -2, Write, Merged, Keys::ONE, string::getex),
    spec("mget", -2, Read, Merged, Keys::ALL, string::mget),
    spec("mset", -3, Write, Merged, Keys::PAIRS, string::mset),
    spec("msetnx", -3, Write, Transactional, Keys::PAIRS, compound::msetnx),
    spec("strlen", 2, Read, Merged, Keys::ONE, |r| r.string(StringCommand::Length, Plain)),
    spec("getrange", 4, Read, Merged, Keys::ONE, string::getrange),
    spec("substr", 4, Read, Merged, Keys::ONE, string::getrange),
    spec("incr", 2, Write, Merged, Keys::ONE, |r| r.string(StringCommand::Increment(1), Plain)),
    spec("decr", 2, Write, Merged, Keys::ONE, |r| r.string(StringCommand::Increment(-1), Plain)),
    spec("incrby", 3, Write, Merged, Keys::ONE, |r| r.string(StringCommand::Increment(r.integer(2)?), Plain)),
    spec("decrby", 3, Write, Merged, Keys::ONE, string::decrby),
    spec("incrbyfloat", 3, Write, Merged, Keys::ONE, |r| {
        r.string(StringCommand::IncrementDecimal(r.bytes(2)?), Plain)
    }),
    spec("setnx", 3, Write, Conditional, Keys::ONE, string::setnx),
    spec("getset", 3, Write, Conditional, Keys::ONE, string::getset),
    spec("getdel", 2, Write, Conditional, Keys::ONE, |r| r.string(StringCommand::GetAndDelete, Plain)),
    spec("append", 3, Write, Conditional, Keys::ONE, |r| r.string(StringCommand::Append(r.bytes(2)?), Plain)),
    spec("setrange", 4, Write, Conditional, Keys::ONE, string::setrange),
];

static BITS: &[Spec] = &[
    spec("getbit", 3, Read, Merged, Keys::ONE, string::getbit),
    spec("bitcount", -2, Read, Merged, Keys::ONE, string::bitcount),
    spec("bitpos", -3, Read, Merged, Keys::ONE, string::bitpos),
    spec("setbit", 4, Write, Conditional, Keys::ONE, string::setbit),
    spec("bitfield", -2, Write, ConditionalIf("with `SET` or `INCRBY`"), Keys::ONE, bit_fields::bitfield),
    spec("bitfield_ro", -2, Read, Merged, Keys::ONE, bit_fields::bitfield),
];

static SKETCHES: &[Spec] = &[
    spec("pfadd", -2, Write, Merged, Keys::ONE, |r| {
        r.string(StringCommand::AddToSketch(r.rest(2).to_vec()), Plain)
    }),
    spec("pfcount", -2, Read, Merged, Keys::ALL, sketch::pfcount),
    spec("pfmerge", -2, Write, Merged, Keys::ALL, sketch::pfmerge),
];

static KEYS: &[Spec] = &[
    spec("rename", 3, Write, Transactional, Keys::TWO, compound::rename),
    spec("renamenx", 3, Write, Transactional, Keys::TWO, compound::renamenx),
    spec("copy", -3, Write, Transactional, Keys::TWO, compound::copy),
    spec("del", -2, Write, Merged, Keys::ALL, |r| key::count(r, KeyCommand::Delete)),
    spec("unlink", -2, Write, Merged, Keys::ALL, |r| key::count(r, KeyCommand::Delete)),
    spec("exists", -2, Read, Merged, Keys::ALL, |r| key::count(r, KeyCommand::Kind)),
    spec("touch", -2, Read, Merged, Keys::ALL, |r| key::count(r, KeyCommand::Kind)),
    spec("type", 2, Read, Merged, Keys::ONE, |r| r.any_type(KeyCommand::Kind, Plain)),
    spec("ttl", 2, Read, Merged, Keys::ONE, |r| r.any_type(KeyCommand::TimeToLive, Shape::Seconds)),
    spec("pttl", 2, Read, Merged, Keys::ONE, |r| r.any_type(KeyCommand::TimeToLive, Plain)),
    spec("expiretime", 2, Read, Merged, Keys::ONE, |r| r.any_type(KeyCommand::ExpiryTime, Shape::Seconds)),
    spec("pexpiretime", 2, Read, Merged, Keys::ONE, |r| r.any_type(KeyCommand::ExpiryTime, Plain)),
    spec("expire", -3, Write, Merged, Keys::ONE, |r| expire(r, Unit::Seconds)),
    spec("pexpire", -3, Write, Merged, Keys::ONE, |r| expire(r, Unit::Milliseconds)),
    spec("expireat", -3, Write, Merged, Keys::ONE, |r| expire(r, Unit::UnixSeconds)),
    spec("pexpireat", -3, Write, Merged, Keys::ONE, |r| expire(r, Unit::UnixMilliseconds)),
    spec("persist", 2, Write, Merged, Keys::ONE, |r| r.any_type(KeyCommand::Persist, Plain)),
    spec("scan", -2, Read, Merged, Keys::None, scan::keyspace),
    spec("keys", 2, Read, Merged, Keys::None, scan::keys),
    spec("dbsize", 1, Survey, Merged, Keys::None, |_| Ok(Action::Keyspace(KeyspaceAction::Size))),
    spec("randomkey", 1, Survey, Merged, Keys::None, |_| Ok(Action::Keyspace(KeyspaceAction::RandomKey))),
    spec("flushdb", -1, Flush, Merged, Keys::None, |r| key::flush(r, KeyspaceAction::Flush)),
    spec("flushall", -1, Flush, Merged, Keys::None, |r| key::flush(r, KeyspaceAction::FlushAll)),
];

static HASHES: &[Spec] = &[
    spec("hset", -4, Write, Merged, Keys::ONE, |r| hash::set(r, Plain)),
    spec("hmset", -4, Write, Merged, Keys::ONE, |r| hash::set(r, Shape::Ok)),
    spec("hdel", -3, Write, Merged, Keys::ONE, |r| r.hash(MapCommand::Remove(r.rest(2).to_vec()), Plain)),
    spec("hincrby", 4, Write, Merged, Keys::ONE, hash::incrby),
    spec("hincrbyfloat", 4, Write, Merged, Keys::ONE, hash::incrbyfloat),
    spec("hget", 3, Read, Merged, Keys::ONE, |r| hash::get(r, Shape::First)),
    spec("hmget", -3, Read, Merged, Keys::ONE, |r| hash::get(r, Plain)),
    spec("hgetall", 2, Read, Merged, Keys::ONE, |r| r.hash(MapCommand::All, Shape::Map)),
    spec("hkeys", 2, Read, Merged, Keys::ONE, |r| r.hash(MapCommand::Fields, Plain)),
    spec("hvals", 2, Read, Merged, Keys::ONE, |r| r.hash(MapCommand::Values, Plain)),
    spec("hlen", 2, Read, Merged, Keys::ONE, |r| r.hash(MapCommand::Length, Plain)),
    spec("hexists", 3, Read, Merged, Keys::ONE, |r| hash::get(r, Shape::FirstExists)),
    spec("hstrlen", 3, Read, Merged, Keys::ONE, |r| hash::get(r, Shape::FirstLength)),
    spec("hscan", -3, Read, Merged, Keys::ONE, scan::hash),
    spec("hrandfield", -2, Read, Merged, Keys::ONE, hash::random),
    spec("hsetnx", 4, Write, Conditional, Keys::ONE, hash::setnx),
];

static SETS: &[Spec] = &[
    spec("sadd", -3, Write, Merged, Keys::ONE, |r| r.set(SetCommand::Add(r.rest(2).to_vec()), Plain)),
    spec("srem", -3, Write, Merged, Keys::ONE, |r| r.set(SetCommand::Remove(r.rest(2).to_vec()), Plain)),
    spec("smembers", 2, Read, Merged, Keys::ONE, |r| r.set(SetCommand::Members, Shape::Set)),
    spec("sismember", 3, Read, Merged, Keys::ONE, |r| set::contains(r, Shape::First)),
    spec("smismember", -3, Read, Merged, Keys::ONE, |r| set::contains(r, Plain)),
    spec("scard", 2, Read, Merged, Keys::ONE, |r| r.set(SetCommand::Length, Plain)),
    spec("sscan", -3, Read, Merged, Keys::ONE, scan::set),
    spec("srandmember", -2, Read, Merged, Keys::ONE, set::random),
    spec("sinter", -2, Read, Merged, Keys::ALL, |r| algebra::sets(r, Operator::Intersection)),
    spec("sunion", -2, Read, Merged, Keys::ALL, |r| algebra::sets(r, Operator::Union)),
    spec("sdiff", -2, Read, Merged, Keys::ALL, |r| algebra::sets(r, Operator::Difference)),
    spec("sintercard", -3, Read, Merged, Keys::Counted(1), algebra::sintercard),
    spec("spop", -2, Write, Conditional, Keys::ONE, set::pop),
    spec("smove", 4, Write, Transactional, Keys::TWO, compound::smove),
    spec("sinterstore", -3, Write, Transactional, Keys::ALL, |r| {
        compound::store(r, |r| algebra::sets(r, Operator::Intersection))
    }),
    spec("sunionstore", -3, Write, Transactional, Keys::ALL, |r| {
        compound::store(r, |r| algebra::sets(r, Operator::Union))
    }),
    spec("sdiffstore", -3, Write, Transactional, Keys::ALL, |r| {
        compound::store(r, |r| algebra::sets(r, Operator::Difference))
    }),
];

static SORTED_SETS: &[Spec] = &[
    spec("zadd", -4, Write, ConditionalIf("with `NX`, `XX`, `GT` or `LT`"), Keys::ONE, sorted_set::add),
    spec("zincrby", 4, Write, Merged, Keys::ONE, sorted_set::add),
    spec("zrem", -3, Write, Merged, Keys::ONE, |r| {
        r.sorted_set(SortedSetCommand::Remove(r.rest(2).to_vec()), Plain)
    }),
    spec("zremrangebyscore", 4, Write, Merged, Keys::ONE, |r| range::remove(r, By::Score)),
    spec("zremrangebyrank", 4, Write, Merged, Keys::ONE, |r| range::remove(r, By::Rank)),
    spec("zremrangebylex", 4, Write, Merged, Keys::ONE, |r| range::remove(r, By::Name)),
    spec("zscore", 3, Read, Merged, Keys::ONE, |r| sorted_set::scores(r, Shape::First)),
    spec("zmscore", -3, Read, Merged, Keys::ONE, |r| sorted_set::scores(r, Plain)),
    spec("zcard", 2, Read, Merged, Keys::ONE, |r| r.sorted_set(SortedSetCommand::Length, Plain)),
    spec("zcount", 4, Read, Merged, Keys::ONE, |r| range::count(r, By::Score)),
    spec("zlexcount", 4, Read, Merged, Keys::ONE, |r| range::count(r, By::Name)),
    spec("zrank", -3, Read, Merged, Keys::ONE, |r| sorted_set::rank(r, Front)),
    spec("zrevrank", -3, Read, Merged, Keys::ONE, |r| sorted_set::rank(r, Back)),
    spec("zrange", -4, Read, Merged, Keys::ONE, |r| range::read(r, None)),
    spec("zrevrange", -4, Read, Merged, Keys::ONE, |r| range::read(r, Some((By::Rank, Back)))),
    spec("zrangebyscore", -4, Read, Merged, Keys::ONE, |r| range::read(r, Some((By::Score, Front)))),
    spec("zrevrangebyscore", -4, Read, Merged, Keys::ONE, |r| range::read(r, Some((By::Score, Back)))),
    spec("zrangebylex", -4, Read, Merged, Keys::ONE, |r| range::read(r, Some((By::Name, Front)))),
    spec("zrevrangebylex", -4, Read, Merged, Keys::ONE, |r| range::read(r, Some((By::Name, Back)))),
    spec("zscan", -3, Read, Merged, Keys::ONE, scan::sorted_set),
    spec("zrandmember", -2, Read, Merged, Keys::ONE, sorted_set::random),
    spec("zinter", -3, Read, Merged, Keys::Counted(1), |r| algebra::sorted_sets(r, Operator::Intersection)),
    spec("zunion", -3, Read, Merged, Keys::Counted(1), |r| algebra::sorted_sets(r, Operator::Union)),
    spec("zdiff", -3, Read, Merged, Keys::Counted(1), |r| algebra::sorted_sets(r, Operator::Difference)),
    spec("zintercard", -3, Read, Merged, Keys::Counted(1), algebra::zintercard),
    spec("zpopmin", -2, Write, Conditional, Keys::ONE, |r| sorted_set::pop(r, Front)),
    spec("zpopmax", -2, Write, Conditional, Keys::ONE, |r| sorted_set::pop(r, Back)),
    spec("zmpop", -4, Write, Conditional, Keys::Counted(1), |r| pop::many(r, PopType::SortedSet)),
    spec("bzpopmin", -3, BlockingWrite, Conditional, Keys::ALL_BUT_LAST, |r| {
        pop::one(r, PopType::SortedSet, Front)
    }),
    spec("bzpopmax", -3, BlockingWrite, Conditional, Keys::ALL_BUT_LAST, |r| {
        pop::one(r, PopType::SortedSet, Back)
    }),
    spec("bzmpop", -5, BlockingWrite, Conditional, Keys::Counted(2), |r| {
        pop::many_blocking(r, PopType::SortedSet)
    }),
    spec("zinterstore", -4, Write, Transactional, Keys::OneThenCounted, |r| {
        compound::store(r, |r| algebra::sorted_sets(r, Operator::Intersection))
    }),
    spec("zunionstore", -4, Write, Transactional, Keys::OneThenCounted, |r| {
        compound::store(r, |r| algebra::sorted_sets(r, Operator::Union))
    }),
    spec("zdiffstore", -4, Write, Transactional, Keys::OneThenCounted, |r| {
        compound::store(r, |r| algebra::sorted_sets(r, Operator::Difference))
    }),
    spec("zrangestore", -5, Write, Transactional, Keys::TWO, |r| {
        compound::store(r, |r| range::read(r, None))
    }),
];

static LISTS: &[Spec] = &[
    spec("lpush", -3, Write, Merged, Keys::ONE, |r| list::push(r, Front)),
    spec("rpush", -3, Write, Merged, Keys::ONE, |r| list::push(r, Back)),
    spec("lpushx", -3, Write, Merged, Keys::ONE, |r| list::push_if_exists(r, Front)),
    spec("rpushx", -3, Write, Merged, Keys::ONE, |r| list::push_if_exists(r, Back)),
    spec("linsert", 5, Write, Merged, Keys::ONE, list::insert),
    spec("lset", 4, Write, Merged, Keys::ONE, list::set),
    spec("lrem", 4, Write, Merged, Keys::ONE, list::remove),
    spec("ltrim", 4, Write, Merged, Keys::ONE, |r| {
        r.list(ListCommand::Trim(r.integer(2)?, r.integer(3)?), Plain)
    }),
    spec("lrange", 4, Read, Merged, Keys::ONE, |r| {
        r.list(ListCommand::Range(r.integer(2)?, r.integer(3)?), Plain)
    }),
    spec("llen", 2, Read, Merged, Keys::ONE, |r| r.list(ListCommand::Length, Plain)),
    spec("lindex", 3, Read, Merged, Keys::ONE, list::get),
    spec("lpos", -3, Read, Merged, Keys::ONE, list::find),
    spec("lpop", -2, Write, Conditional, Keys::ONE, |r| list::pop(r, Front)),
    spec("rpop", -2, Write, Conditional, Keys::ONE, |r| list::pop(r, Back)),
    spec("lmpop", -4, Write, Conditional, Keys::Counted(1), |r| pop::many(r, PopType::List)),
    spec("blpop", -3, BlockingWrite, Conditional, Keys::ALL_BUT_LAST, |r| pop::one(r, PopType::List, Front)),
    spec("brpop", -3, BlockingWrite, Conditional, Keys::ALL_BUT_LAST, |r| pop::one(r, PopType::List, Back)),
    spec("blmpop", -5, BlockingWrite, Conditional, Keys::Counted(2), |r| {
        pop::many_blocking(r, PopType::List)
    }),
    spec("lmove", 5, Write, Transactional, Keys::TWO, compound::lmove),
    spec("blmove", 6, BlockingWrite, Transactional, Keys::TWO, compound::lmove),
    spec("rpoplpush", 3, Write, Transactional, Keys::TWO, compound::rpoplpush),
    spec("brpoplpush", 4, BlockingWrite, Transactional, Keys::TWO, compound::rpoplpush),
];

static STREAMS: &[Spec] = &[
    spec("xadd", -5, Write, Transactional, Keys::ONE, stream::add),
    spec("xtrim", -4, Write, Transactional, Keys::ONE, stream::trim),
    spec("xdel", -3, Write, Transactional, Keys::ONE, stream::delete),
    spec("xsetid", -3, Write, Transactional, Keys::ONE, stream::set_id),
    spec("xlen", 2, Read, Transactional, Keys::ONE, stream::length),
    spec("xrange", -4, Read, Transactional, Keys::ONE, |r| stream::range(r, Front)),
    spec("xrevrange", -4, Read, Transactional, Keys::ONE, |r| stream::range(r, Back)),
    spec("xread", -4, BlockingRead, Transactional, Keys::AfterStreams(1), stream_read::read),
    spec("xreadgroup", -7, BlockingWrite, Transactional, Keys::AfterStreams(4), stream_read::read),
    spec("xack", -4, Write, Transactional, Keys::ONE, stream_group::acknowledge),
    spec("xpending", -3, Read, Transactional, Keys::ONE, stream_group::pending),
    spec("xclaim", -6, Write, Transactional, Keys::ONE, stream_group::claim),
    spec("xautoclaim", -6, Write, Transactional, Keys::ONE, stream_group::auto_claim),
    spec("xgroup|create", -5, Write, Transactional, Keys::Second, stream_group::create),
    spec("xgroup|setid", -5, Write, Transactional, Keys::Second, stream_group::set_id),
    spec("xgroup|destroy", 4, Write, Transactional, Keys::Second, |r| {
        stream_group::on_group(r, GroupCommand::Destroy)
    }),
    spec("xgroup|createconsumer", 5, Write, Transactional, Keys::Second, |r| {
        stream_group::on_group(r, GroupCommand::CreateConsumer(r.bytes(4)?))
    }),
    spec("xgroup|delconsumer", 5, Write, Transactional, Keys::Second, |r| {
        stream_group::on_group(r, GroupCommand::DeleteConsumer(r.bytes(4)?))
    }),
    spec("xgroup|help", 2, Report, Merged, Keys::None, introspection::help),
    spec("xinfo|stream", -3, Read, Transactional, Keys::Second, stream_group::info),
    spec("xinfo|groups", 3, Read, Transactional, Keys::Second, stream_group::groups),
    spec("xinfo|consumers", 4, Read, Transactional, Keys::Second, |r| {
        stream_group::on_group(r, GroupCommand::Consumers)
    }),
    spec("xinfo|help", 2, Report, Merged, Keys::None, introspection::help),
];

static PUBSUB: &[Spec] = &[
    spec("publish", 3, Publish, Merged, Keys::None, pubsub::publish),
    spec("subscribe", -2, Subscribe, Merged, Keys::None, |r| pubsub::subscribe(r, TopicKind::Channel)),
    spec("psubscribe", -2, Subscribe, Merged, Keys::None, |r| pubsub::subscribe(r, TopicKind::Pattern)),
    spec("unsubscribe", -1, Subscribe, Merged, Keys::None, |r| pubsub::unsubscribe(r, TopicKind::Channel)),
    spec("punsubscribe", -1, Subscribe, Merged, Keys::None, |r| pubsub::unsubscribe(r, TopicKind::Pattern)),
    spec("pubsub|channels", -2, Report, Merged, Keys::None, pubsub::channels),
    spec("pubsub|numsub", -2, Report, Merged, Keys::None, |r| {
        pubsub::query(PubSubQuery::Subscribers(r.rest(2).to_vec()))
    }),
    spec("pubsub|numpat", 2, Report, Merged, Keys::None, |_| pubsub::query(PubSubQuery::Patterns)),
    spec("pubsub|help", 2, Report, Merged, Keys::None, introspection::help),
];

static TRANSACTIONS: &[Spec] = &[
    spec("multi", 1, Control, Merged, Keys::None, |_| Ok(Action::Transaction(TransactionAction::Multi))),
    spec("exec", 1, Control, Merged, Keys::None, |_| Ok(Action::Transaction(TransactionAction::Exec))),
    spec("discard", 1, Control, Merged, Keys::None, |_| Ok(Action::Transaction(TransactionAction::Discard))),
    spec("unwatch", 1, Control, Merged, Keys::None, |_| Ok(Action::Transaction(TransactionAction::Unwatch))),
    spec("watch", -2, Control, Conditional, Keys::ALL, key::watch),
];

static SCRIPTS: &[Spec] = &[
    spec("eval", -3, Control, ConditionalIf("if the script writes"), Keys::Counted(2), script::eval),
    spec("evalsha", -3, Control, ConditionalIf("if the script writes"), Keys::Counted(2), script::evalsha),
    spec("eval_ro", -3, Control, Merged, Keys::Counted(2), script::eval),
    spec("evalsha_ro", -3, Control, Merged, Keys::Counted(2), script::evalsha),
    spec("script|load", 3, Control, Merged, Keys::None, |r| {
        Ok(Action::Script(ScriptAction::Load(r.bytes(2)?)))
    }),
    spec("script|exists", -3, Control, Merged, Keys::None, script::exists),
    spec("script|flush", -2, Control, Merged, Keys::None, script::flush),
    spec("script|help", 2, Report, Merged, Keys::None, introspection::help),
    spec("function|flush", -2, Control, Merged, Keys::None, script::flush_functions),
    spec("function|list", -2, Control, Merged, Keys::None, script::list_functions),
    spec("function|help", 2, Report, Merged, Keys::None, introspection::help),
];

static CONNECTION: &[Spec] = &[
    spec("hello", -1, Login, Merged, Keys::None, connection::hello),
    spec("auth", -2, Login, Merged, Keys::None, connection::auth),
    spec("quit", -1, Logout, Merged, Keys::None, |_| Ok(Action::Connection(ConnectionAction::Quit))),
    spec("reset", 1, Logout, Merged, Keys::None, |_| Ok(Action::Connection(ConnectionAction::Reset))),
    spec("ping", -1, Ping, Merged, Keys::None, connection::ping),
    spec("echo", 2, Query, Merged, Keys::None, |r| Ok(Action::Reply(Frame::Bulk(r.bytes(1)?)))),
    spec("select", 2, Query, Merged, Keys::None, connection::select),
    spec("wait", 3, Report, Merged, Keys::None, connection::wait),
    spec("waitaof", 4, Control, Merged, Keys::None, connection::waitaof),
    spec("client|setname", 3, Control, Merged, Keys::None, connection::set_name),
    spec("client|getname", 2, Control, Merged, Keys::None, |_| connection::client(ClientAction::GetName)),
    spec("client|setinfo", 4, Control, Merged, Keys::None, connection::set_info),
    spec("client|id", 2, Control, Merged, Keys::None, |_| connection::client(ClientAction::Id)),
    spec("client|info", 2, Control, Merged, Keys::None, |_| connection::client(ClientAction::Info)),
    spec("client|list", -2, Control, Merged, Keys::None, connection::list_clients),
    spec("client|no-evict", 3, Control, Merged, Keys::None, connection::ignored_switch),
    spec("client|no-touch", 3, Control, Merged, Keys::None, connection::ignored_switch),
    spec("client|help", 2, Report, Merged, Keys::None, introspection::help),
];

static SERVER: &[Spec] = &[
    spec("time", 1, Query, Merged, Keys::None, connection::time),
    spec("info", -1, Query, Merged, Keys::None, connection::info),
    spec("role", 1, Control, Merged, Keys::None, |_| Ok(Action::Connection(ConnectionAction::Role))),
    spec("config|get", -3, Control, Merged, Keys::None, connection::config_get),
    spec("config|help", 2, Report, Merged, Keys::None, introspection::help),
    spec("memory|usage", -3, Read, Merged, Keys::Second, key::memory_usage),
    spec("memory|help", 2, Report, Merged, Keys::None, introspection::help),
    spec("command", -1, Report, Merged, Keys::None, introspection::info),
    spec("command|count", 2, Report, Merged, Keys::None, introspection::count),
    spec("command|info", -2, Report, Merged, Keys::None, introspection::info),
    spec("command|docs", -2, Report, Merged, Keys::None, introspection::docs),
    spec("command|list", -2, Report, Merged, Keys::None, introspection::list),
    spec("command|getkeys", -3, Report, Merged, Keys::None, introspection::keys),
    spec("command|help", 2, Report, Merged, Keys::None, introspection::help),
];

static SENTINEL: &[Spec] = &[
    spec("sentinel|get-master-addr-by-name", 3, Control, Merged, Keys::None, |r| {
        let is_lower_case = !r.bytes(1)?.iter().any(u8::is_ascii_uppercase);
        connection::sentinel(SentinelQuery::Address { name: r.bytes(2)?, is_lower_case })
    }),
    spec("sentinel|masters", 2, Control, Merged, Keys::None, |_| {
        connection::sentinel(SentinelQuery::Masters)
    }),
    spec("sentinel|master", 3, Control, Merged, Keys::None, |r| {
        connection::sentinel(SentinelQuery::Master(r.bytes(2)?))
    }),
    spec("sentinel|replicas", 3, Control, Merged, Keys::None, |r| {
        connection::sentinel(SentinelQuery::Replicas(r.bytes(2)?))
    }),
    spec("sentinel|slaves", 3, Control, Merged, Keys::None, |r| {
        connection::sentinel(SentinelQuery::Replicas(r.bytes(2)?))
    }),
    spec("sentinel|sentinels", 3, Control, Merged, Keys::None, |r| {
        connection::sentinel(SentinelQuery::Sentinels(r.bytes(2)?))
    }),
    spec("sentinel|myid", 2, Control, Merged, Keys::None, |_| connection::sentinel(SentinelQuery::OwnId)),
    spec("sentinel|help", 2, Report, Merged, Keys::None, introspection::help),
];
