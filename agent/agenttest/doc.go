// Package agenttest runs whole clusters inside a test. The agents are real (identity and TLS,
// gossip and ring, Raft, API, leader, node), but the machines are simulated: the network drops and
// delays packets, disks tear unsynced writes, and the runtime starts no processes. Everything runs
// in one synctest bubble, so hours pass in seconds and no socket is opened.
//
// A Cluster owns the machines and injects faults. A simulation adds a seeded fault schedule, users
// and invariant checks. The seed determines the faults and the workload, but not goroutine
// scheduling. See README.md for how to reproduce a failure.
package agenttest
