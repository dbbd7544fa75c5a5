package dashboard

import (
	"context"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// volumeMaxAge is how long a page reuses the list of volumes, which queries their nodes.
const volumeMaxAge = 10 * time.Second

type volumeList struct {
	Volumes   []volume
	Snapshots snapshotList // of all Volumes; empty unless the caller may list them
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

func unixTime(seconds int64) time.Time {
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(seconds, 0)
}

// applicationVolumes returns the volumes of an application, which may be stopped. It returns nil if there
// are none, or they are not known yet.
func (s *server) applicationVolumes(ctx context.Context, v *view, a *application) *volumeList {
	claims := slices.Collect(maps.Keys(object.MountsOf(s.store(), a.obj).Claims))
	for _, pod := range a.pods {
		claims = append(claims, core.Claims(pod)...)
	}
	if set, ok := a.obj.(*appsv1.StatefulSet); ok {
		for _, claim := range s.claimNames(ctx, a.Namespace) {
			if _, ok := apps.OrdinalOfClaim(set, claim); ok {
				claims = append(claims, claim)
			}
		}
	}
	return s.volumes(ctx, v, a.Namespace, claims)
}

// claimNames returns the claims of a namespace, if the caller may list them.
func (s *server) claimNames(ctx context.Context, namespace string) (names []string) {
	for _, row := range s.rows(ctx, object.KindPersistentVolumeClaim, namespace) {
		names = append(names, row.Key.Name)
	}
	return names
}

// volumes returns the volumes of some claims, or nil if there are none or they are not known yet.
func (s *server) volumes(ctx context.Context, v *view, namespace string, claims []string) *volumeList {
	if len(claims) == 0 {
		return nil
	}
	return cached(v, "volumes", volumeMaxAge, func() *volumeList {
		resp, err := s.storage.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: namespace, Snapshots: true})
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
				out.Snapshots.Items = append(out.Snapshots.Items, s.snapshotRow(ctx, namespace, info.GetClaim(), info.GetClaim(), snapshot))
			}
		}
		return out
	})
}
