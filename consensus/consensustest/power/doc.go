// Package power simulates power loss for a real program. Run starts the program and traces every
// system call that changes files under a directory. Before and after each sync, a Disk holds the
// data that is durable at that point. The Disk can write out the states that a power loss might
// leave, in which all, none or random parts of the unsynced data survive. Survives checks all of
// these states.
//
// The model is stricter than most file systems. Syncing a file makes only its contents durable; its
// name is durable once its directory is synced. Unsynced data is lost or kept in 512-byte sectors.
// Truncations and allocations are lost or kept as a whole. The unsynced changes to one directory
// are kept in order, up to a random point. Links and writes through shared mappings are not
// modeled, and Run fails if the program uses them.
package power
