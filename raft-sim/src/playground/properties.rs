//! What each property of `checks` demands, in one or two sentences for the page.

/// Returns the rule of the property with this name.
pub(super) fn rule(property: &str) -> &'static str {
    match property {
        "Election Safety" => "A term has at most one leader, and a majority has voted for it.",
        "One Vote" => "A server votes for at most one candidate in a term, even after a restart.",
        "Leader Append-Only" => "A leader only appends to its log. It never changes or removes an entry.",
        "Log Matching" => "Two logs that have an entry with the same index and term are equal up to it.",
        "Leader Completeness" => "Every leader has all entries that were committed in earlier terms.",
        "State Machine Safety" => "All servers apply the same entry at the same index, with the same result.",
        "Commit Rule" => {
            "A leader commits by counting copies only an entry of its own term. An entry of an earlier term \
             can be replaced although a majority has it."
        }
        "Commit" => "A server's commit index never falls, and covers only entries that are committed.",
        "Durable First" => "A term, a vote or an entry is on disk before a message or a commit relies on it.",
        "Match Index" => "A follower has the entries that its leader believes it has.",
        "Pre-Vote Changes Nothing" => "A pre-vote changes no server's term or vote.",
        "An Old Answer Changes Nothing" => "A leader ignores responses from earlier terms.",
        "Latest Configuration" => "A server uses the latest configuration in its log.",
        "Configuration Change" => "Voters change one step at a time, with the old and the new majority.",
        "Linearizability" => {
            "Clients see one copy of the data: a read shows every write confirmed before it."
        }
        "Exactly Once" => "A write takes effect once, and a retry gets the same response.",
        "Acknowledged is committed" | "Nothing Acknowledged Is Lost" => {
            "An acknowledged write stays in the log permanently."
        }
        "Without Effect" => "A write that was refused as having no effect never takes effect.",
        "A Value From Nowhere" => "A client reads only values that a client has written.",
        "State Hash" | "Strict Order" => "Servers that have applied the same entries have the same state.",
        "Snapshot" => "A snapshot has the state at its index, and is on disk before it replaces the log.",
        "Damage" | "Snapshot Damage" => "A server detects corrupt or missing data at startup.",
        "Disk Rollback" => "A server whose disk was rolled back does not vote until it is admitted again.",
        "Hung Disk" => "A leader whose disk hangs gives up its leadership.",
        "Level" | "First Release" | "Naming" => "A member gets nothing that its release cannot read.",
        "Transactions" | "Listing" => "The store's results match those of a reference model.",
        "Leases" => "A lease never expires early, and expires soon after its TTL.",
        "Etcd" => "Each call of etcd's API matches a reference model of etcd.",
        "Watch" | "Etcd Watch" => "A watch reports each change once, whole and in order.",
        "Object" | "Progress" => "Objects get only the calls of their contract, and never hold up the store.",
        "Quiet" | "Removed" => "A removed or deposed server learns of it, and does not disrupt the cluster.",
        "Liveness" => "Once all faults have stopped, the cluster agrees and serves its clients again.",
        "Replay" => "A replay does at every step what the recorded server did.",
        "Assertion" => "A replica checks its own state after every event, and stops if it is impossible.",
        _ => "The simulator checks this property in every run.",
    }
}
