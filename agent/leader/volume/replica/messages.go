package replica

import (
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ReportsOf converts a node's reports about replicas.
func ReportsOf(copies []*skeinv1.CopyReport) []Report {
	reports := make([]Report, len(copies))
	for i, c := range copies {
		reports[i] = Report{
			Volume: c.GetVolume(), Generation: c.GetGeneration(), Node: c.GetNode(), Bytes: c.GetBytes(), Files: c.GetFiles(),
			Problem: c.GetProblem(), Full: c.GetFull(), Warning: c.GetWarning(), Sent: c.GetBytesSent(), Stopped: c.GetStopped(),
		}
		if c.GetMoveNs() != 0 {
			reports[i].Move = time.Unix(0, c.GetMoveNs())
		}
		if c.GetTimeMs() > 0 {
			reports[i].At = time.UnixMilli(c.GetTimeMs())
		}
	}
	return reports
}

// PlacesOf converts a node's report about the volumes on its disk.
func PlacesOf(req *skeinv1.PlaceVolumesRequest) Places {
	places := Places{Own: req.GetVolumes()}
	if inventory := req.GetInventory(); inventory != nil {
		places.Inventory = &Inventory{Replicas: inventory.GetReplicas(), Deleted: inventory.GetDeleted()}
	}
	for _, a := range req.GetAsides() {
		aside := storage.QuarantinedData{ID: a.GetVolume(), Name: a.GetName(), Generation: a.GetGeneration(), Since: time.Unix(a.GetSinceUnix(), 0).UTC()}
		if at := a.GetWrittenUnix(); at != 0 {
			aside.Written = time.Unix(at, 0).UTC()
		}
		places.Quarantined = append(places.Quarantined, aside)
	}
	for _, o := range req.GetOrigins() {
		places.Origins = append(places.Origins, Origin{ID: o.GetVolume(), Generation: o.GetGeneration(), At: time.UnixMilli(o.GetAtUnixMs())})
	}
	return places
}

// ConsentOf returns what the user has agreed to in a request for a failover.
func ConsentOf(req *skeinv1.FailoverVolumeRequest) Consent {
	switch {
	case !req.GetNodeIsOff():
		return Preview
	case req.GetForce():
		return Force
	}
	return NodeIsOff
}
