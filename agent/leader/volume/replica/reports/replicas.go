package reports

import "time"

// A Report is a volume owner's report on one of its replicas.
type Report struct {
	Volume     string // volume ID
	Generation int64  // generation of the owner's data
	Node       string // node that keeps the replica

	// At is when the last complete replica was taken. It is zero if there is no complete replica or
	// the replica has not changed.
	At           time.Time
	Bytes, Files int64

	Problem string // why the replica could not be updated
	Full    bool   // the problem is that the replica's disk lacks space
	Warning string // metadata that the replica lacks, although it is usable

	// Sent is the size of the last transfer in bytes. If it is small, the next transfer will be
	// quick.
	Sent int64
	// Stopped is set if the replica is final: it was taken while the move was Stopping and no
	// container used the volume, so no newer data will follow.
	Stopped bool
	Move    time.Time // VolumeMove.Since of the move that the replica was taken for
}
