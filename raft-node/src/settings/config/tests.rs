//! Tests of the configuration and its checks.

use super::*;

#[test]
fn peer_lists() {
    let peers = parse_peers("a=127.0.0.1:1, b=[::1]:2,c=host.example:65535").unwrap();
    assert_eq!(peers.len(), 3);
    for bad in
        ["", "a", "a=1", "a=:1", "a=h:0", "a=h:65536", "a=::1:2", "a=h:1,a=h:2", "a=h:1,b=h:1", "a b=h:1"]
    {
        assert!(parse_peers(bad).is_err(), "{bad:?} was taken");
    }
    for bad in [
        "a=[e80::%a=[e80::%]:3",
        "a=[x:1",
        "a=x]:1",
        "a=[h]:1",
        "a=[]:1",
        "a=[::1]:2]:1",
        "a=[::1]x=[::1]:7",
        "a=[::g]:1",
    ] {
        assert!(parse_peers(bad).is_err(), "{bad:?} was taken: brackets are for IPv6 addresses");
    }
    assert_eq!(split_address("[fe80::1%eth0]:7").unwrap(), ("fe80::1%eth0", 7));
}

#[test]
fn lists_of_addresses_may_end_with_a_comma() {
    assert_eq!(parse_addresses("a:1, b:2,").unwrap(), ["a:1", "b:2"]);
    for bad in ["", ",", "a:1;b:2", "a", "\u{feff}a:1"] {
        assert!(parse_addresses(bad).is_err(), "{bad:?} was taken");
    }
}

#[test]
fn the_listen_address_is_parsed_in_common_spellings() {
    let mut config = Config::new(NodeId::new("node_0").unwrap(), 12000);
    for (given, bare) in [
        ("[::1]", "::1"),
        ("::1", "::1"),
        ("LOCALHOST", "LOCALHOST"),
        ("localhost.", "localhost."),
        (" 127.0.0.1\r", "127.0.0.1"),
        ("::ffff:127.0.0.1", "::ffff:127.0.0.1"),
    ] {
        assert_eq!(parse_host(given).unwrap(), bare);
        config.host = given.to_owned();
        config.validate().unwrap_or_else(|error| panic!("{given:?}: {error}"));
    }
    for bad in ["127.0.0.1:12000", "[::1]:12000", "", " ", "[127.0.0.1]", "http://localhost", "a b"] {
        config.host = bad.to_owned();
        let refusal = config.validate().unwrap_err().to_string();
        assert!(refusal.contains("not an address to listen on"), "{bad:?}: {refusal}");
    }
    for elsewhere in ["0.0.0.0", "[::]", "localhost.example", "10.0.0.1"] {
        config.host = elsewhere.to_owned();
        assert!(config.validate().unwrap_err().to_string().contains("other machines"), "{elsewhere}");
    }
}

#[test]
fn the_documented_defaults_are_valid_and_local() {
    let config = Config::new(NodeId::new("node_1").unwrap(), 12001);
    config.validate().unwrap();
    assert_eq!(config.advertised(), "127.0.0.1:12001");
    assert_eq!(config.storage, Storage::Directory("raft-data/node_1".into()));
}

#[test]
fn invalid_settings_are_refused_with_a_remedy() {
    let good = Config::new(NodeId::new("node_0").unwrap(), 12000);
    let refusal = |change: &dyn Fn(&mut Config)| {
        let mut config = good.clone();
        change(&mut config);
        config.validate().unwrap_err().to_string()
    };
    assert!(refusal(&|c| c.node_id = NodeId::new("x").unwrap()).contains("`peers`"));
    assert!(refusal(&|c| c.port = 1).contains("`advertise`"));
    assert!(refusal(&|c| c.host = "0.0.0.0".into()).contains("`insecure`"));
    assert!(refusal(&|c| c.storage = Storage::Directory("~/raft".into())).contains("in full"));
    assert!(refusal(&|c| c.max_value_bytes = 0).contains("max_value_bytes"));
    assert!(refusal(&|c| c.record_mib = MAX_RECORD_MIB + 1).contains("record_mib"));
    assert!(refusal(&|c| c.snapshot_mib = MAX_SNAPSHOT_MIB + 1).contains("snapshot_mib"));
    assert!(refusal(&|c| c.advertise = Some("nowhere".into())).contains("HOST:PORT"));
}

#[test]
fn a_node_on_a_network_must_authenticate_its_clients() {
    use AccessMode::{Optional, Required};
    for (mode, client_auth, tokens, is_valid) in [
        (TlsMode::Required, false, None, false),
        (TlsMode::Required, false, Some(Optional), false),
        (TlsMode::Optional, true, None, false),
        (TlsMode::Required, true, None, true),
        (TlsMode::Required, true, Some(Optional), true),
        (TlsMode::Optional, false, Some(Required), true),
        (TlsMode::Off, false, Some(Required), true),
    ] {
        let mut config = Config::new(NodeId::new("node_0").unwrap(), 12000);
        config.host = "0.0.0.0".into();
        config.tls = Tls { mode, client_auth, ca: "ca".into(), cert: "cert".into(), key: "key".into() };
        config.access.token_file = tokens.map(|_| "token".into());
        config.access.mode = tokens.unwrap_or_default();
        assert_eq!(config.validate().is_ok(), is_valid, "{mode:?} {client_auth} {tokens:?}");
        config.insecure = true;
        config.validate().unwrap();
    }
}
