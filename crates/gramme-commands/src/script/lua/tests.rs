use super::*;
use std::time::{Duration, Instant};

/// Runs a script whose commands all answer `reply`.
fn run_with(text: &str, seed: u64, time_max: Duration, reply: &Reply) -> Result<Reply, Abort> {
    let text = Bytes::copy_from_slice(text.as_bytes());
    let script = Script { name: sha1(&text), text, keys: Vec::new(), arguments: Vec::new() };
    let end = Instant::now() + time_max;
    run(&script, seed, Box::new(move || Instant::now() >= end), &mut |_| Ok(reply.clone()))
}

/// Runs a script with more time than it needs.
fn eval(text: &str) -> Result<Reply, Abort> {
    run_with(text, 0, Duration::from_secs(60), &Reply::Ok)
}

fn text(text: &'static str) -> Reply {
    Reply::Value(text.into())
}

/// Returns a statement by itself, and in each way in which a script could catch its error.
fn caught(statement: &str) -> [String; 4] {
    [
        statement.to_owned(),
        format!("pcall(function() {statement} end)"),
        format!("xpcall(function() {statement} end, function() return 1 end)"),
        format!("pcall(pcall, table.sort, {{1, 2}}, function() {statement} end)"),
    ]
}

#[test]
fn a_missing_feature_aborts_a_script_and_is_named() {
    for (statement, name) in [
        ("cjson.decode('1')", "cjson"),
        ("cmsgpack.pack(1)", "cmsgpack"),
        ("struct.pack('b', 1)", "struct"),
        ("bit.band(1, 1)", "bit"),
        ("loadstring('')", "loadstring"),
        ("coroutine.create(type)", "coroutine"),
        ("getfenv()", "getfenv"),
        ("string.match('a', 'a')", "string.match"),
        ("local s = ('a'):gsub('a', 'b')", "string.gsub"),
        ("string.find('a', '%a')", "string.find"),
        ("getmetatable('')", "getmetatable"),
        ("redis.setresp(3)", "redis.setresp(3)"),
        ("redis.acl_check_cmd('get')", "redis.acl_check_cmd"),
    ] {
        for script in caught(statement) {
            let result = eval(&script);
            assert!(
                matches!(&result, Err(Abort::Unsupported(why)) if why.contains(name)),
                "{script}: {result:?}"
            );
        }
    }
    assert!(matches!(eval("#!lua\nreturn 1"), Err(Abort::Unsupported(_))));
    assert!(matches!(eval("return {big_number = '1'}"), Err(Abort::Unsupported(_))));
}

#[test]
fn an_error_that_redis_has_too_can_be_caught() {
    for statement in [
        "error('no')",
        "local n = nothing",
        "string.rep()",
        "unpack({}, 0, 2^31 - 1)",
        "unpack({}, -2^31, 2^31 - 1)",
        "math.random(2, 1)",
        "table.concat({{}})",
        "local function f() return 1 + f() end f()",
    ] {
        let [plain, others @ ..] = caught(statement);
        let result = eval(&plain);
        assert!(
            matches!(&result, Ok(Reply::Error(why)) if why.contains("user_script:1")),
            "{plain}: {result:?}"
        );
        others.iter().for_each(|script| assert_eq!(eval(script), Ok(Reply::Null), "{script}"));
    }
}

#[test]
fn pcall_may_call_itself_until_the_stack_is_full() {
    assert_eq!(eval("local function f() return pcall(f) end return f()"), Ok(Reply::Integer(1)));
}

#[test]
fn running_out_of_memory_aborts_a_script() {
    let many = "local s, t = string.rep('x', 1e6), {} for i = 1, 5000 do t[i] = s end";
    for statement in [
        "local s = 'x' while true do s = s .. s end".to_owned(),
        "string.rep('x', 2^31 - 1)".to_owned(),
        format!("{many} table.concat(t)"),
        format!("{many} string.format(string.rep('%s', 5000), unpack(t))"),
        format!("{many} redis.pcall('rpush', 'list', unpack(t))"),
    ] {
        caught(&statement).iter().for_each(|script| assert_eq!(eval(script), Err(Abort::Memory), "{script}"));
    }
    assert_eq!(eval(&format!("{many} return t")), Err(Abort::Memory));
    assert_eq!(eval(&format!("{many} return {{map = t}}")), Err(Abort::Memory));
    let large = Reply::Array(vec![Reply::Value(vec![b'x'; 1 << 20].into()); 2]);
    let collect = "local t = {} for i = 1, 100 do t[i] = redis.call('get', 'k')[1] .. i end";
    assert_eq!(run_with(collect, 0, Duration::from_secs(60), &large), Err(Abort::Memory));
}

/// Each of these would run for minutes or for ever.
#[test]
fn no_library_function_escapes_the_time_limit() {
    let timed = |script: &str| run_with(script, 0, Duration::from_millis(2), &Reply::Ok);
    for statement in [
        "while true do end",
        "while true do pcall(error) end",
        "while true do xpcall(error, function() while true do end end) end",
        "local s = string.rep('a', 4e5) while true do s:find(s:sub(2e5) .. 'b', 1, true) end",
        "local s = string.rep('a', 1e6) while true do redis.sha1hex(s) end",
        "local s, t = string.rep('a', 1e6), {} for i = 1, 1e5 do t[i] = s end table.foreachi(t, function() end) table.sort(t)",
        "local t = {} while true do table.insert(t, 1, 0) end",
    ] {
        caught(statement).iter().for_each(|script| assert_eq!(timed(script), Err(Abort::Time), "{script}"));
    }
    assert_eq!(timed("local t = {} for i = 1, 60 do t = {t, t} end return t"), Err(Abort::Time));
    assert!(matches!(eval("local t = {} t[1] = t t[2] = t return t"), Err(Abort::Unsupported(_))));
    assert!(matches!(eval("table.insert({}, -2^31, 0)"), Err(Abort::Unsupported(_))));
    assert_eq!(eval("return #string.rep('', 2^31 - 1)"), Ok(Reply::Integer(0)));
}

#[test]
fn bounded_library_functions_give_the_results_of_lua() {
    let long = "local s = string.rep('ab', 500) .. 'c' ";
    for (script, expected) in [
        (&*format!("{long} return table.concat({{s:find(s:sub(-101), 1, true)}}, ' ')"), "901 1001"),
        (&format!("{long} return table.concat({{s:find(s:sub(1, 100), -200, true)}}, ' ')"), "803 902"),
        (
            "local t = {3, 1, 2} table.sort(t) table.insert(t, 1, 0) table.remove(t) return table.concat(t)",
            "012",
        ),
        ("return string.format('%s %d', ('aB'):upper():reverse(), 7)", "BA 7"),
    ] {
        assert_eq!(eval(script), Ok(text(expected)), "{script}");
    }
}

#[test]
fn typed_tables_become_typed_replies() {
    assert_eq!(eval("return {double = 3.5}"), Ok(Reply::Double(3.5)));
    assert_eq!(eval("return {map = {a = 1}}"), Ok(Reply::Map(vec![(text("a"), Reply::Integer(1))])));
    assert_eq!(eval("return {set = {a = true}}"), Ok(Reply::Set(vec![text("a")])));
}

#[test]
fn scripts_see_the_version_of_redis() {
    let version = eval("return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}");
    assert_eq!(version, Ok(Reply::Array(vec![text("7.2.5"), Reply::Integer(0x07_02_05)])));
}

#[test]
fn random_numbers_follow_the_seed() {
    let draw = |script, seed| run_with(script, seed, Duration::from_secs(60), &Reply::Ok);
    let script = "return math.random(1e9)";
    assert_eq!(draw(script, 1), draw(script, 1));
    assert_ne!(draw(script, 1), draw(script, 2));
    let script = "math.randomseed(7) return math.random(1e9)";
    assert_eq!(draw(script, 1), draw(script, 2));
}

#[test]
fn a_script_takes_more_elements_than_fit_on_the_lua_stack() {
    let list = Reply::Array(vec![text("x"); 9000]);
    let result = run_with("return redis.call('lrange', 'l', 0, -1)", 0, Duration::from_secs(60), &list);
    assert_eq!(result, Ok(list));
}
