package storage

import (
	"time"

	"github.com/skein-dev/skein/internal/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func snapshotsMessage(s mirrorstate.Snapshots) *skeinv1.MirrorSnapshots {
	if !s.Known {
		return nil
	}

	out := &skeinv1.MirrorSnapshots{Reverting: s.Reverting}
	for _, snapshot := range s.List {
		out.List = append(out.List, &skeinv1.MirrorSnapshot{
			Id:     snapshot.ID,
			TimeNs: snapshot.Time.UnixNano(),
			Bytes:  snapshot.Bytes,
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
			ID:    snapshot.GetId(),
			Time:  time.Unix(0, snapshot.GetTimeNs()).UTC(),
			Bytes: snapshot.GetBytes(),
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
	return &skeinv1.MirrorOutcome{Id: o.ID, Problem: o.Problem}
}

func outcomeOf(o *skeinv1.MirrorOutcome) Outcome {
	return Outcome{ID: o.GetId(), Problem: o.GetProblem()}
}

// Message converts the report for the API.
func (c RetiredCopy) Message() *skeinv1.RetiredCopy {
	return &skeinv1.RetiredCopy{Volume: c.Volume, Id: c.ID, TimeNs: c.At.UnixNano(), Bytes: c.Bytes}
}

// RetiredCopyOf is the inverse of [RetiredCopy.Message].
func RetiredCopyOf(c *skeinv1.RetiredCopy) RetiredCopy {
	return RetiredCopy{
		Volume: c.GetVolume(),
		ID:     c.GetId(),
		At:     time.Unix(0, c.GetTimeNs()).UTC(),
		Bytes:  c.GetBytes(),
	}
}
