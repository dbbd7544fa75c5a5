package reports

import (
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ReportsOf converts a node's reports about replicas.
func ReportsOf(copies []*skeinv1.CopyReport) []Report {
	reports := make([]Report, len(copies))
	for i, msg := range copies {
		reports[i] = reportOf(msg)
	}
	return reports
}

func reportOf(msg *skeinv1.CopyReport) Report {
	report := Report{
		Volume:     msg.GetVolume(),
		Generation: msg.GetGeneration(),
		Node:       msg.GetNode(),
		Bytes:      msg.GetBytes(),
		Files:      msg.GetFiles(),
		Problem:    msg.GetProblem(),
		Full:       msg.GetFull(),
		Warning:    msg.GetWarning(),
		Sent:       msg.GetBytesSent(),
		Stopped:    msg.GetStopped(),
	}
	if msg.GetMoveNs() != 0 {
		report.Move = time.Unix(0, msg.GetMoveNs())
	}
	if msg.GetTimeMs() > 0 {
		report.At = time.UnixMilli(msg.GetTimeMs())
	}
	return report
}

// PlacesOf converts a node's report about the volumes on its disk.
func PlacesOf(req *skeinv1.PlaceVolumesRequest) Places {
	places := Places{Own: req.GetVolumes()}
	if inventory := req.GetInventory(); inventory != nil {
		places.Inventory = &Inventory{Replicas: inventory.GetReplicas(), Deleted: inventory.GetDeleted()}
	}

	for _, msg := range req.GetAsides() {
		data := storage.QuarantinedData{
			ID:         msg.GetVolume(),
			Name:       msg.GetName(),
			Generation: msg.GetGeneration(),
			Since:      time.Unix(msg.GetSinceUnix(), 0).UTC(),
		}
		if written := msg.GetWrittenUnix(); written != 0 {
			data.Written = time.Unix(written, 0).UTC()
		}
		places.Quarantined = append(places.Quarantined, data)
	}

	for _, msg := range req.GetOrigins() {
		places.Origins = append(places.Origins, Origin{
			ID:         msg.GetVolume(),
			Generation: msg.GetGeneration(),
			At:         time.UnixMilli(msg.GetAtUnixMs()),
		})
	}
	return places
}
