package releases

import (
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/mountopts"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A protection is how a trial would keep the data of a project. The zero value means no trial.
type protection struct {
	claims  []string         // get a snapshot
	overlay *release.Overlay // has no ID; nil if none is needed
}

func (p protection) isEmpty() bool { return len(p.claims) == 0 && p.overlay == nil }

// writableData is the storage that either version of a project can change.
type writableData struct {
	hostPaths []string

	// These fields list claims.
	mirrored    []string
	directories []string
	added       []string // by the release, without earlier data
	foreign     []string // their storage is not the cluster's, as with NFS
}

// protectionOf returns how a trial would keep the data of a project, or refuses data that it cannot keep.
func (c *Controller) protectionOf(namespace string, live, desired plan.Objects, newClaims []string, options *skeinv1.TrialOptions) (protection, error) {
	data, err := c.writableData(namespace, live, desired, newClaims)
	if err != nil {
		return protection{}, err
	}

	needsOverlay := len(data.hostPaths)+len(data.directories) > 0
	onHost := hostNetworkService(slices.Concat(live, desired))
	needsIsolation := needsOverlay || len(data.foreign) > 0 || onHost != ""
	switch {
	case options.GetUnisolated() && needsIsolation:
		return protection{}, nil
	case len(data.foreign) > 0:
		return protection{}, history.Refuse(withoutIsolation(namespace),
			"a trial cannot undo writes to persistentvolumeclaim/%s, because the cluster does not manage its storage", data.foreign[0])
	case !needsOverlay && len(data.mirrored) == 0:
		return protection{}, nil
	case onHost != "":
		return protection{}, history.Refuse(withoutIsolation(namespace), "a trial cannot close service %s, because it uses the host's network", onHost)
	}
	if err := checkOverlaysAllowed(namespace, data, options); err != nil {
		return protection{}, err
	}

	var p protection
	coversAdded := len(data.added) > 0 && !options.GetUnisolated()
	if needsOverlay || coversAdded {
		p.overlay = &release.Overlay{HostPaths: data.hostPaths, Claims: slices.Concat(data.directories, data.added)}
	}
	p.claims, err = c.withReadOnlyClaims(namespace, data.mirrored, object.MountsOf(c.term.Store, live...).Claims)
	return p, err
}

func withoutIsolation(project string) string {
	return withoutTrial(project) + `; "x-skein: {trial: {isolate: false}}" allows automatic updates that revert no data`
}

// checkOverlaysAllowed refuses storage without snapshots, unless the user has been informed of the second
// run. A policy that was stored before 0.7.0 lacks that consent.
func checkOverlaysAllowed(namespace string, data writableData, options *skeinv1.TrialOptions) error {
	if options.GetAllowOverlays() {
		return nil
	}

	remedy := "to rehearse on an overlay, " + applyhint.Run(namespace) + " with skein 0.7.0 or later"
	if len(data.hostPaths) > 0 {
		return history.Refuse(remedy, "a trial cannot undo writes to the host path %s", data.hostPaths[0])
	}
	if len(data.directories) > 0 {
		name := data.directories[0]
		return history.Refuse(fmt.Sprintf(`to convert it, run "skein volume mirror %s -n %s"; %s`, name, namespace, remedy),
			"a trial needs a snapshot of persistentvolumeclaim/%s, but that is a directory", name)
	}
	return nil
}

func (c *Controller) writableData(namespace string, live, desired plan.Objects, newClaims []string) (writableData, error) {
	mounts := object.MountsOf(c.term.Store, slices.Concat(live, desired)...)
	mounted := object.MountsOf(c.term.Store, live...).Claims

	addReplicaClaims(mounts, desired)

	data := writableData{hostPaths: mounts.WritableHostPaths()}
	for _, name := range mounts.WritableClaims() {
		pv, err := c.live.VolumeOf(namespace, name)
		isNew := !mounted[name] && slices.Contains(newClaims, name)
		switch {
		case err != nil:
			return data, err
		case pv == nil && namesVolume(desired, name), pv != nil && !storage.IsManaged(pv):
			data.foreign = append(data.foreign, name)
		case pv == nil, isNew:
			data.added = append(data.added, name)
		case storage.OwnershipOf(pv).Mirrored:
			data.mirrored = append(data.mirrored, name)
		default:
			data.directories = append(data.directories, name)
		}
	}
	return data, nil
}

// addReplicaClaims adds the writable claims of further replicas, which may not exist yet.
func addReplicaClaims(mounts object.Mounts, project plan.Objects) {
	for _, obj := range project {
		d, ok := obj.(*appsv1.Deployment)
		if !ok {
			continue
		}

		options, _ := mountopts.Parse(d.Spec.Template.Annotations[mountopts.Annotation]) // the node reports errors
		for _, v := range d.Spec.Template.Spec.Volumes {
			source := v.PersistentVolumeClaim
			if source == nil || !options[v.Name].PerReplica || !mounts.Claims[source.ClaimName] {
				continue
			}
			for index := range int(kind.Deref(d.Spec.Replicas)) {
				mounts.Claims[mountopts.ReplicaClaim(source.ClaimName, index)] = true
			}
		}
	}
}

// hostNetworkService returns a service that uses the host's network, or "".
func hostNetworkService(project plan.Objects) string {
	for _, w := range project.Workloads() {
		if template, _ := object.PodTemplateOf(w); template.Spec.HostNetwork {
			return plan.ServiceOf(w)
		}
	}
	return ""
}

// withReadOnlyClaims adds the other mounted claims that are mirrored. They return to the snapshot too,
// so nothing outside the project may write to them meanwhile.
func (c *Controller) withReadOnlyClaims(namespace string, claims []string, mounted map[string]bool) ([]string, error) {
	for _, name := range slices.Sorted(maps.Keys(mounted)) {
		pv, err := c.live.VolumeOf(namespace, name)
		if err != nil {
			return nil, err
		}

		mirrored := pv != nil && storage.IsManaged(pv) && storage.OwnershipOf(pv).Mirrored
		if mirrored && !slices.Contains(claims, name) {
			claims = append(claims, name)
		}
	}
	return claims, nil
}

// namesVolume reports whether a claim requests a particular volume, such as an NFS export.
func namesVolume(project plan.Objects, name string) bool {
	claim, ok := project.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: name}).(*corev1.PersistentVolumeClaim)
	return ok && claim.Spec.VolumeName != ""
}
