use super::*;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Runs a script whose commands all return `reply`.
fn run_with(text: &str, seed: u64, time_max: Duration, reply: &Reply) -> Result<Reply, Abort> {
    let text = Bytes::copy_from_slice(text.as_bytes());
    let script = Script { name: sha1(&text), text, keys: Vec::new(), arguments: Vec::new() };
    let end = Instant::now() + time_max;
    run(&script, seed, Box::new(move || Instant::now() >= end), SCRIPT_MEMORY_BYTES_MAX, &mut |_| {
        Ok(reply.clone())
    })
}

/// Runs a script with more time than it needs.
fn eval(text: &str) -> Result<Reply, Abort> {
    run_with(text, 0, Duration::from_secs(60), &Reply::Ok)
}

fn text(text: &'static str) -> Reply {
    Reply::Value(text.into())
}

/// Returns a statement by itself, and wrapped in each way that a script could catch its error.
fn caught(statement: &str) -> [String; 7] {
    [
        statement.to_owned(),
        format!("pcall(function() {statement} end)"),
        format!("xpcall(function() {statement} end, function() return 1 end)"),
        format!("pcall(pcall, table.sort, {{1, 2}}, function() {statement} end)"),
        format!("coroutine.resume(coroutine.create(function() {statement} end))"),
        format!("pcall(coroutine.wrap(function() {statement} end))"),
        format!("load(function() {statement} end)"),
    ]
}

#[test]
fn a_missing_feature_aborts_a_script_and_is_named() {
    for (statement, name) in [
        ("getfenv()", "getfenv"),
        ("local t = {} for i = 1, 7990 do t[i] = 'e' .. i end redis.call(unpack(t))", "7,950 arguments"),
    ] {
        for script in caught(statement) {
            let result = eval(&script);
            assert!(
                matches!(&result, Err(Abort::Unsupported(reason)) if reason.contains(name)),
                "{script}: {result:?}"
            );
        }
    }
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
        "cjson.decode('{')",
        "string.match('a', '[')",
        "local function f() return 1 + f() end f()",
    ] {
        let [uncaught, others @ ..] = caught(statement);
        let result = eval(&uncaught);
        assert!(
            matches!(&result, Ok(Reply::Error(reason)) if reason.contains("user_script:1")),
            "{uncaught}: {result:?}"
        );
        others.iter().for_each(|script| assert_eq!(eval(script), Ok(Reply::Null), "{script}"));
    }
}

#[test]
fn pcall_may_call_itself_until_the_stack_is_full() {
    assert_eq!(eval("local function f() return pcall(f) end return f()"), Ok(Reply::Integer(1)));
}

#[test]
fn garbage_does_not_count_against_the_memory_limit() {
    let append = "local s = string.rep('y', 2e6) for i = 1, 50 do s = s .. 'x' end return #s";
    assert_eq!(eval(append), Ok(Reply::Integer(2_000_050)));
    let pages = "local n = 0 for i = 1, 40 do n = n + #(redis.call('get', 'page') .. i) end return n > 4e7";
    let page = Reply::Value(vec![b'p'; 1_000_000].into());
    assert_eq!(run_with(pages, 0, Duration::from_secs(60), &page), Ok(Reply::Integer(1)));
    let keep = |mb| {
        eval(&format!("local t = {{}} for i = 1, {mb} do t[i] = string.rep('x', 2^20) .. i end return #t"))
    };
    assert_eq!((keep(12), keep(19)), (Ok(Reply::Integer(12)), Err(Abort::Memory)));
}

#[test]
fn a_caught_error_does_not_keep_a_long_argument() {
    let script =
        "local _, message = pcall(cjson.encode_keep_buffer, string.rep('é', 1e6)) return #message <= 4096";
    assert_eq!(eval(script), Ok(Reply::Integer(1)));
}

#[test]
fn a_table_keyed_by_milliseconds_is_encoded_as_an_object() {
    assert_eq!(eval("return cjson.encode({[1700000000000] = 'a'})"), Ok(text(r#"{"1700000000000":"a"}"#)));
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
    for script in [
        format!("{many} cjson.encode(t)"),
        format!("{many} cmsgpack.pack(t)"),
        format!("{many} struct.pack(string.rep('s', 5000), unpack(t))"),
        format!("{many} s:gsub('.', s)"),
        format!("{many} s:gsub('.', {{x = s}})"),
        "cmsgpack.unpack('\\221\\255\\255\\255\\255' .. string.rep('\\144', 1e6))".to_owned(),
        "string.match('', string.rep('a-', 1e6))".to_owned(),
    ] {
        assert_eq!(eval(&format!("pcall(function() {script} end)")), Err(Abort::Memory), "{script}");
    }
    assert_eq!(eval(&format!("{many} return t")), Err(Abort::Memory));
    assert_eq!(eval(&format!("{many} return {{map = t}}")), Err(Abort::Memory));
    let large = Reply::Array(vec![Reply::Value(vec![b'x'; 1 << 20].into()); 2]);
    let collect = "local t = {} for i = 1, 100 do t[i] = redis.call('get', 'k')[1] .. i end";
    assert_eq!(run_with(collect, 0, Duration::from_secs(60), &large), Err(Abort::Memory));
}

/// Each of these would run for minutes or forever.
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
        "string.rep('a', 60):match(string.rep('a?', 60) .. 'b')",
        "string.rep('a', 1e5):find('.-.-.-b')",
        "string.rep('(', 1e6):gsub('%b()', '')",
        "for _ in string.rep('a', 1e6):gmatch('[' .. string.rep('b', 1e6) .. ']') do end",
        "local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)",
        "local t = {} for i = 1, 16 do t = {t, t, t, t, t, t, t, t} end cmsgpack.pack(t)",
        "local s = string.rep(' ', 1e6) while true do struct.size(s) end",
        "local function f(n) for i = 1, n > 0 and 2 or 0 do coroutine.wrap(f)(n - 1) end end f(60)",
        "while true do collectgarbage() end",
        "local s = string.rep('x = 1 ', 1e5) while true do loadstring(s) end",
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
    assert_eq!(eval("return {big_number = '12\\n'}"), Ok(Reply::BigNumber("12 ".into())));
    let verbatim = eval("return {verbatim_string = {format = 'md', string = 'text'}}");
    assert_eq!(verbatim, Ok(Reply::VerbatimWithFormat("md :text".into())));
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

/// Describes everything that a script can reach.
const SURVEY: &str = "
    local found = {('x'):upper(), tostring(getmetatable(math)), type(string.len), type(redis.call), #table, #KEYS, cjson.encode({{}})}
    for name, value in pairs(_G) do
        found[#found + 1] = name .. type(value)
        for field, inner in pairs(type(value) == 'table' and value or {}) do
            found[#found + 1] = name .. '.' .. field .. type(inner)
        end
    end
    table.sort(found, function(a, b) return tostring(a) < tostring(b) end)
    return table.concat(found, ' ')";

#[test]
fn a_script_leaves_nothing_behind_for_the_next() {
    let before = eval(SURVEY);
    let has_all = |all: &str| ["math.floorfunction", "pairsfunction"].iter().all(|name| all.contains(name));
    assert!(matches!(&before, Ok(Reply::Value(all)) if has_all(&String::from_utf8_lossy(all))), "{before:?}");
    for statement in [
        "string.secret = 1",
        "string.upper = nil",
        "rawset(string, 'len', nil)",
        "redis.call = 1",
        "table.insert(table, 'secret')",
        "table.insert(KEYS, 'secret')",
        "setmetatable(math, {__index = {secret = 1}})",
        "rawset(_G, 'secret', 1)",
        "select(2, pairs(math)).floor = nil",
        "getmetatable('').__index.upper = nil",
        "getmetatable(_G).__index.secret = 1",
        "for _, library in next, _G do pcall(rawset, library, 'secret', 1) end",
        "table.foreach(_G, function(_, library) pcall(rawset, library, 'secret', 1) end)",
        "loadstring('string.upper = nil')()",
        "cjson.encode_max_depth(1)",
        "redis.setresp(3)",
    ] {
        // The second run finds the function compiled.
        for _ in 0..2 {
            assert_eq!(eval(&format!("pcall(function() {statement} end)")), Ok(Reply::Null), "{statement}");
            assert_eq!(eval(SURVEY), before, "after {statement}");
            assert_eq!(eval("return false"), Ok(Reply::Null), "after {statement}");
        }
    }
}

/// Threads have 2 MiB of stack, and a release build needs less stack than this test build.
#[test]
fn no_nesting_overflows_the_stack_of_the_thread() {
    let deep = "local t = {} for i = 1, 1e5 do t = {t} end";
    let scripts = [
        "cjson.decode_max_depth(1e9) cjson.decode(string.rep('[', 1e5))".to_owned(),
        "cjson.decode_max_depth(1e9) cjson.decode(string.rep('{\"a\":', 1e5))".to_owned(),
        format!("{deep} cjson.encode_max_depth(1e9) cjson.encode(t)"),
        "cmsgpack.unpack(string.rep('\\145', 1e5))".to_owned(),
        "local function f() string.gsub('a', 'a', f) end f()".to_owned(),
        "local function f() coroutine.wrap(f)() end f()".to_owned(),
        "local function f() table.sort({1, 2}, f) end f()".to_owned(),
        "error(select(2, loadstring('return ' .. string.rep('{', 1e5))))".to_owned(),
    ];
    let run_all = move || {
        for script in scripts {
            assert!(matches!(eval(&script), Ok(Reply::Error(_))), "{script}: {:?}", eval(&script));
        }
        assert_eq!(eval(&format!("{deep} return #cmsgpack.pack(t)")), Ok(Reply::Integer(17)));
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(run_all).unwrap().join().unwrap();
}

#[test]
fn mistakes_with_globals_and_tables_name_their_line() {
    for (statement, message) in [
        ("secret = 1", "Attempt to modify a readonly table"),
        ("next(_G) secret = 1", "Attempt to modify a readonly table"),
        ("local n = secret", "Script attempted to access nonexistent global variable 'secret'"),
        ("for _ in pairs(nil) do end", "bad argument #1 to 'pairs' (table expected, got nil)"),
        ("setmetatable({}, 1)", "bad argument #2 to 'setmetatable' (nil or table expected)"),
    ] {
        let result = eval(&format!("\n{statement}"));
        let expected = format!("ERR user_script:2: {message} script: ");
        assert!(matches!(&result, Ok(Reply::Error(reason)) if reason.starts_with(&expected)), "{result:?}");
    }
}

#[test]
fn a_script_under_the_name_of_another_runs_its_own_text() {
    for number in [1, 2, 1] {
        let text = format!("return {number}").into();
        let script = Script { name: "same".into(), text, keys: Vec::new(), arguments: Vec::new() };
        assert_eq!(
            run(&script, 0, Box::new(|| false), SCRIPT_MEMORY_BYTES_MAX, &mut |_| Ok(Reply::Ok)),
            Ok(Reply::Integer(number))
        );
    }
}

fn is_compiled(source: &str) -> bool {
    let text = Bytes::copy_from_slice(source.as_bytes());
    let script = Script { name: sha1(&text), text, keys: Vec::new(), arguments: Vec::new() };
    IDLE.with_borrow(|idle| {
        idle.as_ref().is_some_and(|engine| matches!(engine.compiled.get(&engine.lua, &script), Ok(Some(_))))
    })
}

/// Runs scripts that each have a string constant of this length. Returns the first and the last one.
fn run_many(count: usize, constant_bytes: usize) -> (String, String) {
    let script = |n: usize| format!("local s = '{n}{}' return {n}", "x".repeat(constant_bytes));
    (0..count).for_each(|n| assert_eq!(eval(&script(n)), Ok(Reply::Integer(n as i64))));
    (script(0), script(count - 1))
}

#[test]
fn the_newest_compiled_scripts_are_kept_within_limits() {
    for (count, bytes) in [(compiled::SCRIPTS_MAX + 1, 0), (21, compiled::TEXT_BYTES_MAX / 20)] {
        let (first, last) = run_many(count, bytes);
        assert_eq!((is_compiled(&first), is_compiled(&last)), (false, true));
        assert_eq!(eval(&first), Ok(Reply::Integer(0)));
    }
    let fifteen_mib = "local t = {} for i = 1, 150 do t[i] = string.rep('x', 102400 + i) end return #t";
    assert_eq!(eval(fifteen_mib), Ok(Reply::Integer(150)), "compiled scripts take nothing of its memory");
}

/// Aborts are routine: they move a script to a thread, or let it wait for the reply to SCAN.
#[test]
fn an_aborted_script_leaves_the_others_compiled() {
    assert_eq!(eval("return 1"), Ok(Reply::Integer(1)));
    assert_eq!(run_with("while true do end", 0, Duration::ZERO, &Reply::Ok), Err(Abort::Time));
    assert!(matches!(eval("getfenv()"), Err(Abort::Unsupported(_))));
    assert!(is_compiled("return 1"));
    assert_eq!(eval("return 1"), Ok(Reply::Integer(1)));
}

/// Returns the result of a script, and how often it checked its timer.
fn count_checks(source: &str) -> (Result<Reply, Abort>, u32) {
    let text = Bytes::copy_from_slice(source.as_bytes());
    let script = Script { name: sha1(&text), text, keys: Vec::new(), arguments: Vec::new() };
    let checks = Rc::new(Cell::new(0));
    let counter = checks.clone();
    let timer = Box::new(move || counter.replace(counter.get() + 1) >= 20_000);
    (run(&script, 0, timer, SCRIPT_MEMORY_BYTES_MAX, &mut |_| Ok(Reply::Ok)), checks.get())
}

#[test]
fn results_and_timer_checks_do_not_depend_on_earlier_scripts() {
    let scripts = [
        "return redis.call('ping')".to_owned(),
        "local n = 0 for i = 1, 777 do n = n + i end return n".to_owned(),
        format!("{} return 1", "redis.call('ping') ".repeat(1000)),
        format!("{} return return", "redis.call('ping') ".repeat(1000)),
        "for i = 1, 30000 do local garbage = {i, i .. 'x'} end".to_owned(),
        "local s = string.rep('x', 2e6) for i = 1, 1000 do end return #s".to_owned(),
        "local n = 0 local function f() n = n + 1 return 1 + f() end pcall(f) return n".to_owned(),
        "while true do end".to_owned(),
        "coroutine.wrap(function() for i = 1, 999 do cjson.decode(cjson.encode({i})) end end)()".to_owned(),
    ];
    let in_new_state = |script: &String| {
        IDLE.set(None);
        count_checks(script)
    };
    let expected: Vec<_> = scripts.iter().map(in_new_state).collect();
    for (script, expected) in scripts.iter().zip(expected) {
        run_many(15, 100_000);
        scripts[..6].iter().chain(&scripts[7..]).for_each(|other| drop(count_checks(other)));
        for _ in 0..3 {
            assert_eq!(count_checks(script), expected, "{script:.60}");
        }
    }
}

#[test]
fn a_script_with_long_strings_is_checked_more_often() {
    let checks = |doublings| {
        count_checks(&format!("local s = 'x' for i = 1, {doublings} do s = s .. s end for i = 1, 1e4 do end"))
            .1
    };
    assert!(checks(20) > 5 * checks(10));
}

/// Prints what a run costs, without the commands that it calls:
/// `cargo test --release -p gramme-commands cost_of_a_run -- --ignored --nocapture`.
#[test]
#[ignore = "a measurement, for a release build"]
fn cost_of_a_run() {
    let unlock =
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
    let options = r"\131\168attempts\3\165delay\205\3\232\167backoff\129\164type\165fixed";
    let helpers =
        "do local function f(a, b) if a > b then return {a, b} end return a .. b end end\n".repeat(200);
    for (label, source) in [
        ("return 1", "return 1".to_owned()),
        ("unlock", unlock.to_owned()),
        ("unlock after 16 KB of functions", helpers + unlock),
        ("MessagePack to JSON", format!("return cjson.encode(cmsgpack.unpack('{options}'))")),
        ("a pattern", "return string.match('bull:mail:12345', '.*:(.*)')".to_owned()),
        ("10,000 additions", "local n = 0 for i = 1, 1e4 do n = n + i end return n".to_owned()),
    ] {
        let (name, keys, arguments) = (sha1(source.as_bytes()), vec!["lock".into()], vec!["token".into()]);
        let script = Script { name, text: source.into(), keys, arguments };
        let batch = |_| {
            let began = Instant::now();
            for _ in 0..200 {
                let end = Instant::now() + Duration::from_secs(60);
                let timer = Box::new(move || Instant::now() >= end);
                let reply = run(&script, 0, timer, SCRIPT_MEMORY_BYTES_MAX, &mut |_| Ok(text("token")));
                assert!(matches!(reply, Ok(Reply::Integer(_) | Reply::Value(_))), "{reply:?}");
            }
            began.elapsed() / 200
        };
        let mut times: Vec<Duration> = (0..21).map(batch).collect();
        times.sort();
        println!("{label}: fastest batch {:?}, median {:?}", times[0], times[10]);
    }
}
