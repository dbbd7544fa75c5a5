package cluster

import (
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

const (
	// KindOrigin is the name of the kind Origin.
	KindOrigin = "Origin"
	// OriginName is the name of the only Origin.
	OriginName = "cluster"
)

// OriginKind describes the Origin.
func OriginKind() *kind.Kind {
	k := internalKind(KindOrigin, "")
	return kind.New(k, kind.Parts[Origin]{})
}

// An Origin records what restores have brought from other clusters. It is not part of a backup.
type Origin struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Ancestors    []Ancestor          `json:"ancestors,omitempty"` // oldest first
	Destinations []VolumeDestination `json:"destinations,omitempty"`
	// PausedUpdates lists the sorted namespaces whose automatic updates are paused.
	PausedUpdates []string `json:"pausedUpdates,omitempty"`
}

// An Ancestor is a cluster whose data was restored here, directly or through other clusters.
type Ancestor struct {
	Cluster   string `json:"cluster"`
	Namespace string `json:"namespace,omitempty"` // empty if the whole cluster was restored
}

// A VolumeDestination is a place to which another cluster backs up the claims of a namespace. The
// pause is stored here and not in the claims, so that applying them neither ends it nor conflicts
// with it. A destination stays in the list after it is resumed, so that no later restore pauses it.
type VolumeDestination struct {
	Namespace string `json:"namespace"`
	URL       string `json:"url"` // s3://BUCKET/PREFIX
	Paused    bool   `json:"paused,omitempty"`
}

// Limits on the ancestors, whose IDs come from a file that is not authenticated.
const (
	maxAncestors = 256
	maxClusterID = 128
)

// AddAncestor records that a namespace of a cluster was restored, or all of it if namespace is empty.
func (o *Origin) AddAncestor(cluster, namespace string) {
	if cluster == "" || len(cluster) > maxClusterID || slices.Contains(o.RestoredFrom(namespace), cluster) {
		return
	}
	o.Ancestors = append(o.Ancestors, Ancestor{Cluster: cluster, Namespace: namespace})
	o.Ancestors = o.Ancestors[max(0, len(o.Ancestors)-maxAncestors):]
}

// RestoredFrom returns the clusters from which a namespace was restored, or the whole cluster if
// namespace is empty.
func (o *Origin) RestoredFrom(namespace string) []string {
	var ids []string
	for _, a := range o.Ancestors {
		covers := a.Namespace == "" || a.Namespace == namespace
		if covers && !slices.Contains(ids, a.Cluster) {
			ids = append(ids, a.Cluster)
		}
	}
	return ids
}

// Pause pauses the backups of a namespace to url, unless they were resumed before. It reports whether
// they are paused.
func (o *Origin) Pause(namespace, url string) bool {
	for _, d := range o.Destinations {
		if d.Namespace == namespace && d.URL == url {
			return d.Paused
		}
	}
	o.Destinations = append(o.Destinations, VolumeDestination{Namespace: namespace, URL: url, Paused: true})
	return true
}

// IsPaused reports whether the backups of a namespace to url are paused.
func (o *Origin) IsPaused(namespace, url string) bool {
	return slices.Contains(o.Destinations, VolumeDestination{Namespace: namespace, URL: url, Paused: true})
}

// PausedNamespaces returns the sorted namespaces that have a paused destination.
func (o *Origin) PausedNamespaces() []string {
	var names []string
	for _, d := range o.Destinations {
		if d.Paused {
			names = append(names, d.Namespace)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Resume resumes all destinations of a namespace. It reports whether the namespace has any, and
// whether one was paused.
func (o *Origin) Resume(namespace string) (found, resumed bool) {
	for i := range o.Destinations {
		if d := &o.Destinations[i]; d.Namespace == namespace {
			found = true
			resumed = resumed || d.Paused
			d.Paused = false
		}
	}
	return found, resumed
}

// No BackupSchedule has a slash in its name.
const volumeSchedulesPrefix = "volumes/"

// VolumeSchedulesName returns the name under which the volume backups of a namespace are resumed.
func VolumeSchedulesName(namespace string) string { return volumeSchedulesPrefix + namespace }

// ParseVolumeSchedulesName is the inverse of VolumeSchedulesName.
func ParseVolumeSchedulesName(name string) (namespace string, ok bool) {
	return strings.CutPrefix(name, volumeSchedulesPrefix)
}

// ResumeVolumesCommand returns the command that resumes the volume backups of a namespace.
func ResumeVolumesCommand(namespace string) string {
	return "skein backup resume " + VolumeSchedulesName(namespace)
}

// UpdateSchedulePrefix and a namespace form the name under which its automatic updates are resumed.
const UpdateSchedulePrefix = "updates/"

// ResumeUpdatesCommand returns the command that resumes the automatic updates of a namespace.
func ResumeUpdatesCommand(namespace string) string {
	return "skein backup resume " + UpdateSchedulePrefix + namespace
}
