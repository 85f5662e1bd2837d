"""Log lines in the wording of real systems, and whether each says that the node which wrote it leads."""

import pytest

from cutheal.harness.machine.logs.leader_lines import role_statement, system_of, term_of

MONGODB = '{"t":{"$date":"2026-12-26T15:40:36.680+00:00"},"s":"I",  "c":"REPL", "msg":"%s","attr":{%s}}'
MONGODB_OWN = MONGODB % ("Replica set state transition", '"newState":"%s","oldState":"%s"')
MONGODB_PEER = MONGODB % ("Member is in new state", '"hostAndPort":"s2:27017","newState":"%s"')
ZOOKEEPER = "[QuorumPeer[myid=2](secure=disabled)] INFO org.apache.zookeeper.server.quorum.QuorumPeer - "
ZOOKEEPER_VOTE = "[WorkerReceiver[myid=2]] INFO - Notification: my state:%s; n.sid:3, n.state:%s, n.leader:3"
REDIS = "301:%s 26 Dec 2026 15:40:00.095 * %s"
KAFKA = "[2026-12-26 15:40:00,666] INFO [RaftManager id=1] %s (org.apache.kafka.raft.QuorumState)"

LEADS = [
    MONGODB_OWN % ("PRIMARY", "SECONDARY"),
    ZOOKEEPER + "LEADING",
    ZOOKEEPER + "LEADING - LEADER ELECTION TOOK - 212 MS",
    REDIS % ("M", "MASTER MODE enabled (user request from 'id=5')"),
    REDIS % ("M", "Synchronization with replica 10.0.0.4:6379 succeeded"),
    REDIS % ("S", "Failover election won: I'm the new master."),
    REDIS % ("S", "Failover election won: I'm the new primary."),
    KAFKA % "Completed transition to Leader(localId=1, epoch=2) from CandidateState(localId=1, epoch=2)",
    "[552] 2026/12/26 15:40:04.247548 [INF] Self is new JetStream cluster metadata leader",
    "raft2026/12/26 15:39:37 INFO: 47adbba283880786 became leader at term 2",
    '{"level":"info","logger":"raft","msg":"8e9e05c5 became leader at term 2"}',
    '[INFO]  agent.server.raft: entering leader state: leader="Node at s1:8300 [Leader]"',
    "INFO: promoted self to leader by acquiring session lock",
    "INFO: initialized a new cluster",
    "INFO: no action. I am (s1), the leader with the lock",
    "INFO: no action. I am (s1) the leader with the lock",
    "INFO: no action.  i am the leader with the lock",
    "s1 leads term 3",
    "s1:9333.19333 becomes leader.",
    "s21 became leader",
    "s2 is gone: became leader",
    "s2 timed out, so s1 became leader",
]
FOLLOWS = [
    MONGODB_OWN % ("SECONDARY", "PRIMARY"),
    ZOOKEEPER + "LOOKING",
    ZOOKEEPER + "FOLLOWING",
    REDIS % ("S", "Connecting to MASTER s2:6379"),
    KAFKA % "Completed transition to FollowerState(epoch=3, leader=2) from Leader(localId=1, epoch=2)",
    "[552] 2026/12/26 15:39:53.450823 [INF] JetStream cluster new metadata leader: s3/shop",
    "[552] 2026/12/26 15:39:53.450823 [INF] JetStream cluster new remote metadata leader",
    "[552] 2026/12/26 15:40:30.924074 [INF] JetStream cluster no metadata leader",
    "WARN: 47adbba283880786 stepped down to follower since quorum is not active",
    "INFO: 47adbba283880786 became pre-candidate at term 2",
    "[WARN]  agent.server.raft: failed to contact quorum of nodes, stepping down",
    "INFO: no action. I am (s1), a secondary, and following a leader (s2)",
    "INFO: demoting self because I am not allowed to become primary",
    "INFO: following a different leader because i am not the healthiest node",
    "s1 follows in term 4",
]
ABOUT_A_PEER = [
    MONGODB_PEER % "PRIMARY",
    MONGODB_PEER % "SECONDARY",
    ZOOKEEPER_VOTE % ("LOOKING", "LEADING"),
    ZOOKEEPER_VOTE % ("LEADING", "LOOKING"),
    ZOOKEEPER_VOTE % ("LEADING", "FOLLOWING"),
    REDIS % ("X", "+elected-leader master shop 10.0.0.2 6379"),
    REDIS % ("X", "+switch-master shop 10.0.0.2 6379 10.0.0.4 6379"),
    "INFO: raft.node: 47adbba2 elected leader 85683503 at term 2",
    "[INFO]  agent.server: New leader elected: payload=s2",
    '[ERROR] agent: Coordinate update error: error="No cluster leader"',
    "s2 became leader",
    "s1: s2 leads term 3",
    "node 's2' (10.0.0.2) has become the leader",
    "10.0.0.2:4000 is now a follower",
    "s2 is stepping down",
    "peer 7 lost its leadership",
    "another node became leader",
    "I0105 12:11:31.828987 master_server.go:220 [s1:9333.19333] s2:9333.19333 becomes leader.",
    "10.0.0.2:4000.14000 becomes leader",
    "rabbit@s2 became leader",
    "http://s2:2380/ won the election",
    "S2.cluster.local is now a follower",
    "Node{id=s2} has become the leader",
    "s2 at 192.168.0.9 became leader",
]
NO_CHANGE = [
    MONGODB % ("Not becoming primary, we received insufficient votes", ""),
    MONGODB % ("Transaction coordinator service stepping down", ""),
    REDIS % ("S", "configEpoch set to 7 after successful failover"),
    REDIS % ("M", "Ready to accept connections"),
    KAFKA % "Attempting durable transition to Leader(localId=1, epoch=2) from CandidateState(localId=1)",
    "[552] [INF] JetStream cluster new stream leader for '$G > orders'",
    "[552] [DBG] RAFT [yrzKKRBu - S-R3F-41dQ8Fzt] Stepping down",
    "INFO: waiting to become primary after promote...",
    "not becoming leader, because the log is behind",
    "checking whether I am the leader",
]
PEERS = {"s2", "10.0.0.2:4000"}


def claims_leadership(line: str, peers: set[str]) -> bool | None:
    statement = role_statement(line, peers)
    return statement.is_leader if statement else None


@pytest.mark.parametrize("line", LEADS)
def test_a_node_that_says_it_leads_is_the_leader(line: str) -> None:
    assert claims_leadership(line, PEERS) is True


@pytest.mark.parametrize("line", FOLLOWS)
def test_a_node_that_says_it_follows_is_not_the_leader(line: str) -> None:
    assert claims_leadership(line, PEERS) is False


@pytest.mark.parametrize("line", ABOUT_A_PEER)
def test_a_line_about_a_peer_is_never_the_nodes_own(line: str) -> None:
    assert claims_leadership(line, PEERS) is None


@pytest.mark.parametrize("line", NO_CHANGE)
def test_an_attempt_or_a_lesser_role_does_not_change_the_leader(line: str) -> None:
    assert claims_leadership(line, PEERS) is None


@pytest.mark.parametrize(
    ("line", "term"),
    [
        ("47adbba2 became leader at term 12", 12),
        ('{"msg":"became leader","term":3}', 3),
        (KAFKA % "Completed transition to Leader(localId=1, epoch=5) from CandidateState(epoch=4)", 5),
        (ZOOKEEPER + "LEADING", None),
    ],
)
def test_the_term_is_read_from_the_line(line: str, term: int | None) -> None:
    assert term_of(line) == term


@pytest.mark.parametrize("line", LEADS + FOLLOWS)
def test_only_plain_english_is_not_attributed_to_a_system(line: str) -> None:
    is_plain = line.startswith("s") or "stepp" in line
    assert (system_of(line) is None) is is_plain
