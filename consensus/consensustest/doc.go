// Package consensustest simulates the environment of a Raft node: a Network, and a Disk with the
// node's log, stable and snapshot stores. Suite verifies that the simulated and the real stores
// behave alike.
//
// A Disk keeps files in memory. A write enters the page cache immediately and is durable once its
// sync returns. A power loss keeps the durable data and some of the rest: a file may lose its end,
// pages may come back as zeros or garbage, and unsynced renames may or may not have happened. The
// next process to open the stores reads what survived. All blocking uses timers and channels, so
// the package works in a synctest bubble. All randomness comes from the seed.
package consensustest
