use serde_json::Value;

use super::*;
use crate::SeededRng;

fn timeline(link: &str) -> Value {
    let timeline: Value = serde_json::from_str(&answer(link, &[])).unwrap();
    assert_eq!((&timeline["error"], &timeline["about"]["broken"]), (&Value::Null, &Value::Null), "{link}");
    timeline
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

/// Returns each request with the first word of its response, or with the value that was read.
fn reported(timeline: &Value) -> Vec<String> {
    let line = |request: &Value| {
        let result = request["answer"]["text"].as_str().unwrap_or("Waiting");
        format!("{}: {}", request["text"].as_str().unwrap(), result.split(':').next().unwrap())
    };
    list(&timeline["film"]["requests"]).iter().map(line).collect()
}

fn lines(timeline: &Value) -> Vec<&str> {
    list(&timeline["film"]["lines"]).iter().map(|line| line["text"].as_str().unwrap()).collect()
}

#[test]
fn tours_match_their_texts_and_their_links_reproduce_them() {
    let expected: [(&str, &[&str]); 7] = [
        ("election", &["set x=1: Done"]),
        ("split-vote", &[]),
        ("cut-off", &["set x=1: Done", "set x=9: Unknown", "set y=2: Done", "get x: The value is 1."]),
        ("figure-7", &[]),
        ("figure-8", &["set x=1: Unknown", "get x: The key has no value."]),
        ("figure-8-safe", &["set x=1: Unknown", "get x: The value is 1."]),
        ("lost-disk", &["set x=1: Done", "get x: The value is 1."]),
    ];
    assert!(tours::names().eq(expected.map(|(name, _)| name)));
    for (name, results) in expected {
        let tour = timeline(&format!("tour={name}"));
        let link = tour["about"]["link"].as_str().unwrap();
        println!("{name}: {link}");
        assert_eq!(reported(&tour), results, "{name}");
        assert_eq!((&tour["film"]["from"], &tour["film"]["until"]), (&0.into(), &tour["about"]["end"]));
        assert!(lines(&timeline(link)).starts_with(&lines(&tour)), "{name}");
    }
}

#[test]
fn each_act_has_its_effect() {
    let leader =
        lines(&timeline("seed=1")).iter().find(|line| line.contains("leads term 1")).unwrap()[..2].to_owned();
    let other = if leader == "n1" { "n2" } else { "n1" };
    for (acts, expected) in [
        ("500:kill:L", "leads term 2"),
        ("500:unplug:L,1500:start:L", "L follows"),
        ("500:pause:L,1500:resume:L", "L becomes a follower"),
        ("500:isolate:L,501:get:L:x", "L responds to “get x”. Refused"),
        ("500:isolate:L,501:set:L:x:a,2000:reconnect:L", "L drops “x=\"a\"” at index 3"),
        ("500:cut:L:O", "L refuses to vote for O"),
        ("500:cut:L:O,501:set:L:x:1,900:mend:L:O", "O appends “x=1” at index 3"),
        ("500:fill:L", "to take over"),
        ("500:fill:O,600:kill:O,700:start:O,800:free:O", "O can write to its disk again"),
        ("500:wipe:O,600:wipe:L", "L keeps its disk"),
        ("500:wipe:O,600:start:O", "O may vote"),
        ("500:set:O:x:1", "O responds to “set x=1”. Done"),
        ("500:timeout:O", "L refuses to vote for O"),
        ("500:timeout:L", "L has no running election timer"),
        ("500:kill:O,600:timeout:O", "O has no running election timer"),
        ("500:drop:L:O:9", "No such message from L to O"),
        ("500:kill:O,600:set:O:x:1", "A client cannot send"),
    ] {
        let named = |text: &str| text.replace('L', &leader).replace('O', other);
        let timeline = timeline(&format!("seed=1&do={}", named(acts)));
        assert!(
            lines(&timeline).iter().any(|line| line.contains(&named(expected))),
            "{acts}: {:#?}",
            lines(&timeline)
        );
    }
    let takes = |acts: &str| {
        let timeline = timeline(&format!("seed=1&do={acts},700:set:{leader}:x:1"));
        timeline["film"]["requests"][0]["answer"]["at"].as_u64().unwrap() - 700_000
    };
    assert!(takes(&format!("500:delay:{leader}")) > 160_000);
    assert!(takes(&format!("500:delay:{leader},501:heal")) < 15_000);
}

#[test]
fn one_dropped_message_is_lost_and_its_entry_is_sent_again() {
    // n1 leads in this seed.
    let link = "seed=5&servers=3&do=500.000:set:n1:x:1,501.000:set:n1:y:2,502.000:drop:n1:n2:2";
    let run = timeline(link);
    assert_eq!(run["about"]["link"], link);
    let lost: Vec<&Value> =
        list(&run["film"]["messages"]).iter().filter(|it| it["dropped"].is_u64()).collect();
    let [dropped] = lost[..] else { panic!("{lost:?}") };
    let fields = serde_json::json!([
        ["term", "1"],
        ["leaderId", "n1"],
        ["prevLogIndex", "3"],
        ["prevLogTerm", "1"],
        ["entries", "[y=2 (term 1)]"],
        ["leaderCommit", "2"]
    ]);
    assert_eq!(dropped["rpc"], serde_json::json!({ "name": "AppendEntries", "fields": fields }));
    assert!(lines(&run).contains(&"n2 tells n1 that its log does not match at index 4."));
    let leader = list(&run["film"]["servers"][0]["states"]).last().unwrap();
    assert_eq!(leader["followers"][0], serde_json::json!({ "id": "n2", "next": 5, "matched": 4 }));
}

#[test]
fn a_server_that_is_down_refuses_its_clients() {
    let timeline = timeline("seed=1&do=500:kill:n1,600:set:n1:x:1,700:get:n1:x");
    assert_eq!(reported(&timeline), ["set x=1: Refused", "get x: Refused"]);
}

/// Whatever a user does, no check may fail: it would blame Raft for a fault of the playground.
#[test]
fn random_acts_break_nothing() {
    let verbs = "kill unplug start start start pause resume resume isolate reconnect delay undelay fill \
         free wipe timeout timeout";
    let verbs: Vec<&str> = verbs.split(' ').collect();
    let runs = std::env::var("RAFT_PLAYS").map_or(6, |runs| runs.parse().unwrap());
    for seed in 0..runs {
        let mut rng = SeededRng::new(seed);
        let servers = rng.between(3, 5);
        let mut at = 0;
        let mut act = |number| {
            at += [0, 1, 5, 40, 300][rng.index(5)];
            let server = rng.between(1, servers);
            match rng.below(12) {
                0 => format!("{at}:heal"),
                1 => format!("{at}:cut:n{server}:n{}", server % servers + 1),
                2 => format!("{at}:get:n{server}:x"),
                3 | 4 => format!("{at}:set:n{server}:x:{number}"),
                5 | 6 => format!("{at}:drop:n{server}:n{}:1", server % servers + 1),
                _ => format!("{at}:{}:n{server}", verbs[rng.index(verbs.len())]),
            }
        };
        let acts: Vec<String> = (0..60).map(&mut act).collect();
        timeline(&format!("seed={seed}&servers={servers}&do={}", acts.join(",")));
    }
}

#[test]
fn filming_does_not_change_a_seed() {
    for seed in 0..3 {
        let options = Options { operations: Some(20), ..Options::default() };
        let shared_timeline = Rc::new(RefCell::new(Timeline::new(None)));
        let mut world = World::of_seed(seed, &options);
        world.attach_timeline(shared_timeline.clone());
        world.run();
        let mut unfilmed = World::of_seed(seed, &options);
        unfilmed.run();
        assert_eq!(world.counts().trace, unfilmed.counts().trace);
        assert!(shared_timeline.borrow().now() > Time::ZERO);
    }
}

#[test]
fn a_failed_check_ends_the_film_at_its_step() {
    let text = respond(|| {
        let play = InteractiveRun { seed: 1, cluster: link::InitialCluster::New(3), acts: Vec::new() };
        run_actions(&play, &begin(RunMetadata::default(), None), Time::from_micros(400_000));
        panic!("Election Safety: n1 and n2 lead term 1");
    });
    let about = &serde_json::from_str::<Value>(&text).unwrap()["about"];
    assert_eq!((&about["opens"], &about["broken"]["property"]), (&400_000.into(), &"Election Safety".into()));
    assert!(about["broken"]["rule"].as_str().unwrap().starts_with("A term has at most one leader"));
}

#[test]
fn a_planted_bug_is_shown_from_its_saved_film_only() {
    let options = Options { operations: Some(1), ..Options::default() };
    let saved = save(0, &options, "VoteTwice");
    let link = link_of_seed(0, &options, Some("VoteTwice"));
    assert_eq!(answer(&link, saved.as_bytes()), saved);
    assert_eq!(answer("file", saved.as_bytes()), saved);
    assert!(answer(&link, &[]).contains("no injected bugs"));
    assert!(answer("run=1&bug=VoteTwice", saved.as_bytes()).contains("no injected bugs"));
    assert!(answer("file", &saved.as_bytes()[..100]).contains("corrupt"));
}

#[test]
fn wrong_links_and_files_are_explained() {
    let many = format!("do={}", ["1:heal"; 201].join(","));
    for (link, expected) in [
        ("seed=x", "“x” in place of a whole number"),
        ("servers=8", "from 3 to 7"),
        ("tour=nowhere", "the name of a tour"),
        ("tour=election&seed=1", "“seed”, which does not belong"),
        ("do=5:kill:n4", "a server from n1 to n3"),
        ("do=5:cut:n1:n1", "an action such as"),
        ("do=5:drop:n1:n2:0", "from 1 to 1000"),
        ("do=kill", "an action such as"),
        ("do=5:heal,4:heal", "follows the one before"),
        ("do=300001:heal", "within five minutes"),
        ("do=5:set:n1:x:\\", "a word of 1 to 12"),
        ("at=1.2345", "a time in milliseconds"),
        ("at=99999999999999999999", "a time in milliseconds"),
        (&many, "at most 200 actions"),
        ("run=1&without=luck", "a fault of raft-sim"),
        ("run=1&operations=10001", "from 0 to 10000"),
        ("file", "Open a file"),
    ] {
        let message = answer(link, &[]);
        assert!(message.starts_with("{\"error\":") && message.contains(expected), "{link}: {message}");
    }
    assert!(answer("file", &[7; 100]).contains("cannot show this file"));
}
