// Package namemsg converts the types of package volumename to and from API messages.
package namemsg

import (
	"time"

	"github.com/skein-dev/skein/internal/storage/volumename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Name returns the message for a name.
func Name(n volumename.Name) *skeinv1.VolumeName {
	return &skeinv1.VolumeName{
		Project: n.Project, Claim: n.Claim, Source: n.Source, Deleted: n.Deleted, Ran: runs(n.Ran),
		Size: n.Size, StorageClass: n.StorageClass, AccessModes: n.AccessModes, Annotations: n.Annotations,
		Mirrored: n.Mirrored, Generation: n.Generation, Cluster: n.Cluster, Recoveries: n.Recoveries,
	}
}

// NameOf is the inverse of Name.
func NameOf(m *skeinv1.VolumeName) volumename.Name {
	return volumename.Name{
		Project: m.GetProject(), Claim: m.GetClaim(), Source: m.GetSource(), Deleted: m.GetDeleted(), Ran: runsOf(m.GetRan()),
		Size: m.GetSize(), StorageClass: m.GetStorageClass(), AccessModes: m.GetAccessModes(), Annotations: m.GetAnnotations(),
		Mirrored: m.GetMirrored(), Generation: m.GetGeneration(),
		Origin: volumename.Origin{Cluster: m.GetCluster(), Recoveries: m.GetRecoveries()},
	}
}

// Project returns the message for the record of a project.
func Project(p volumename.Project) *skeinv1.ProjectRuns {
	return &skeinv1.ProjectRuns{Project: p.Project, Ran: runs(p.Ran), Cluster: p.Cluster, Recoveries: p.Recoveries}
}

// ProjectOf is the inverse of Project.
func ProjectOf(m *skeinv1.ProjectRuns) volumename.Project {
	return volumename.Project{
		Project: m.GetProject(), Ran: runsOf(m.GetRan()),
		Origin: volumename.Origin{Cluster: m.GetCluster(), Recoveries: m.GetRecoveries()},
	}
}

func runs(rs volumename.Runs) (messages []*skeinv1.ServiceRun) {
	for _, r := range rs {
		messages = append(messages, &skeinv1.ServiceRun{
			Workload: r.Workload, Service: r.Service, Image: r.Image, Digest: r.Digest,
			Release: r.Release, Node: r.Node, AtUnixMs: r.At.UnixMilli(),
		})
	}
	return messages
}

func runsOf(messages []*skeinv1.ServiceRun) (rs volumename.Runs) {
	for _, m := range messages {
		rs = append(rs, volumename.Run{
			Workload: m.GetWorkload(), Service: m.GetService(), Image: m.GetImage(), Digest: m.GetDigest(),
			Release: m.GetRelease(), Node: m.GetNode(), At: time.UnixMilli(m.GetAtUnixMs()).UTC(),
		})
	}
	return rs.Merge(nil)
}
