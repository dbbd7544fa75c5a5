package storage

import "time"

// A Conversion is the kind of volume into which a VolumeMove converts the data.
type Conversion string

// The kinds of volumes.
const (
	ToMirrored  Conversion = "mirrored"
	ToDirectory Conversion = "directory"
)

// Converts reports whether the move, which may be nil, is a conversion.
func (m *VolumeMove) Converts() bool { return m != nil && m.Convert != "" }

// A NodeConversion tells the owner of a volume to copy the data into the other kind of volume.
type NodeConversion struct {
	To Conversion `json:"to"`
	// Since identifies the attempt.
	Since time.Time `json:"since"`
	// Stopping is set once no more Pods are started with the volume.
	Stopping bool `json:"stopping,omitempty"`
	// Restored is true if the directory came from a backup, so that it need not be kept.
	Restored bool `json:"restored,omitempty"`
	// Generation and Quarantined are those of the volume's Ownership.
	Generation  int64  `json:"generation"`
	Quarantined string `json:"aside,omitempty"`
}

// ConversionProgress is an owner's report on a NodeConversion.
type ConversionProgress struct {
	Since   time.Time
	Percent int32
	// Ready is true when so little is left to copy that the Pods can stop.
	Ready bool
	// Done is true when the Pods have stopped and all data is durable in the new volume.
	Done bool
	// Problem is the error of the last attempt. Full is true if the cause was a lack of space.
	Problem string
	Full    bool
}
