package dashboard

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// volumeMaxAge is how long a page reuses the list of volumes, which queries their nodes.
const volumeMaxAge = 10 * time.Second

type volumeList struct {
	Volumes   []volume
	Snapshots []volumeSnapshot // of all Volumes; empty unless the caller may list them
	Notices   []string
}

type volume struct {
	*skeinv1.VolumeInfo
	Replicas []volumeReplica
	BackedUp time.Time // zero if there is no backup
}

type volumeReplica struct {
	Node, Problem string
	At            time.Time // zero if the replica is incomplete
}

type volumeSnapshot struct {
	*skeinv1.VolumeSnapshotInfo
	Claim string
	Taken time.Time
	Until time.Time // zero if it does not expire
}

func unixTime(seconds int64) time.Time {
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(seconds, 0)
}

// volumes returns the volumes of an application, or nil if it has none or they are not known yet.
func (s *server) volumes(ctx context.Context, v *view, a *application) *volumeList {
	var claims []string
	for _, pod := range a.pods {
		claims = append(claims, core.Claims(pod)...)
	}
	for _, vol := range object.KindOf(a.obj).PodTemplate(a.obj).Spec.Volumes { // the application may be stopped
		if vol.PersistentVolumeClaim != nil {
			claims = append(claims, vol.PersistentVolumeClaim.ClaimName)
		}
	}
	if len(claims) == 0 {
		return nil
	}
	return cached(v, "volumes", volumeMaxAge, func() *volumeList {
		resp, err := s.storage.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: a.Namespace, Snapshots: true})
		if err != nil {
			return &volumeList{Notices: []string{s.failure(ctx, err).Message}}
		}
		out := &volumeList{Notices: resp.GetNotices()}
		for _, info := range resp.GetVolumes() {
			if !slices.Contains(claims, info.GetClaim()) || info.GetKeptUntil() != 0 || info.GetReplaced() {
				continue
			}
			vol := volume{VolumeInfo: info, BackedUp: unixTime(info.GetBackup().GetAt())}
			for _, c := range info.GetCopies() {
				vol.Replicas = append(vol.Replicas, volumeReplica{Node: c.GetNode(), Problem: c.GetProblem(), At: unixTime(c.GetAt())})
			}
			out.Volumes = append(out.Volumes, vol)
			for _, snapshot := range info.GetSnapshots() {
				out.Snapshots = append(out.Snapshots, volumeSnapshot{
					VolumeSnapshotInfo: snapshot, Claim: info.GetClaim(), Taken: unixTime(snapshot.GetAt()), Until: unixTime(snapshot.GetExpires()).UTC(),
				})
			}
		}
		return out
	})
}
