package storage

import (
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func snapshotsMessage(s mirrorstate.Snapshots) *skeinv1.MirrorSnapshots {
	if !s.Known {
		return nil
	}

	out := &skeinv1.MirrorSnapshots{Reverting: s.Reverting}
	for _, snapshot := range s.List {
		out.List = append(out.List, &skeinv1.MirrorSnapshot{
			Id:      snapshot.ID,
			TimeNs:  snapshot.Time.UnixNano(),
			Bytes:   snapshot.Bytes,
			Changed: snapshot.Changed,

			RoomToRevert:  snapshot.RoomToRevert,
			RoomToDiscard: snapshot.RoomToDiscard,
		})
	}
	for _, lost := range s.Lost {
		out.Lost = append(out.Lost, &skeinv1.MirrorOutcome{Id: lost.ID, Problem: lost.Cause})
	}
	return out
}

func snapshotsOf(s *skeinv1.MirrorSnapshots) mirrorstate.Snapshots {
	out := mirrorstate.Snapshots{Known: s != nil, Reverting: s.GetReverting()}
	for _, snapshot := range s.GetList() {
		out.List = append(out.List, mirrorstate.Snapshot{
			ID:      snapshot.GetId(),
			Time:    time.Unix(0, snapshot.GetTimeNs()).UTC(),
			Bytes:   snapshot.GetBytes(),
			Changed: snapshot.GetChanged(),

			RoomToRevert:  snapshot.GetRoomToRevert(),
			RoomToDiscard: snapshot.GetRoomToDiscard(),
		})
	}
	for _, lost := range s.GetLost() {
		out.Lost = append(out.Lost, mirrorstate.LostSnapshot{ID: lost.GetId(), Cause: lost.GetProblem()})
	}
	return out
}

func (o Outcome) message() *skeinv1.MirrorOutcome {
	if o.ID == "" {
		return nil
	}
	return &skeinv1.MirrorOutcome{Id: o.ID, Problem: o.Problem, Void: o.Void}
}

func outcomeOf(o *skeinv1.MirrorOutcome) Outcome {
	return Outcome{ID: o.GetId(), Problem: o.GetProblem(), Void: o.GetVoid()}
}

// A MirrorReport lists the copies of mirrored volumes on a node's disk.
type MirrorReport struct {
	Copies  []MirrorCopy
	Retired []RetiredCopy
}

// MirrorReportOf converts a report from the API.
func MirrorReportOf(req *skeinv1.ReportMirrorsRequest) MirrorReport {
	var report MirrorReport
	for _, c := range req.GetCopies() {
		report.Copies = append(report.Copies, MirrorCopyOf(c))
	}
	for _, c := range req.GetRetired() {
		report.Retired = append(report.Retired, retiredCopyOf(c))
	}
	return report
}

// A MirrorCleanup answers a MirrorReport with what the node should remove.
type MirrorCleanup struct {
	Unneeded []string // IDs of the volumes of which the node is no longer a member
	Diverged []string // those among Unneeded for which [Diverged] is true
	// Snapshots has the IDs of snapshots and retired copies, by volume ID.
	Snapshots map[string][]string
}

// Message converts the answer for the API.
func (c MirrorCleanup) Message() *skeinv1.ReportMirrorsResponse {
	out := &skeinv1.ReportMirrorsResponse{Unneeded: c.Unneeded, Diverged: c.Diverged}
	for volume, ids := range c.Snapshots {
		for _, id := range ids {
			out.DeleteSnapshots = append(out.DeleteSnapshots, &skeinv1.SnapshotRef{Volume: volume, Id: id})
		}
	}
	return out
}

// Message converts the report for the API.
func (c RetiredCopy) Message() *skeinv1.RetiredCopy {
	return &skeinv1.RetiredCopy{Volume: c.Volume, Id: c.ID, TimeNs: c.At.UnixNano()}
}

func retiredCopyOf(c *skeinv1.RetiredCopy) RetiredCopy {
	return RetiredCopy{
		Volume: c.GetVolume(),
		ID:     c.GetId(),
		At:     time.Unix(0, c.GetTimeNs()).UTC(),
	}
}
