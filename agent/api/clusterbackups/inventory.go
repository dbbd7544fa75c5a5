package clusterbackups

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// inventory lists everything that goes into one backup.
type inventory struct {
	objects  objects
	images   []*imageLayout
	claims   []*corev1.PersistentVolumeClaim // claims whose data is backed up
	warnings []string                        // about data that skein does not manage or back up

	projects   map[string]*project // by name; empty unless the cluster readsProjects
	paths      pathRequests        // of projects
	savedPaths map[*skeinv1.PlannedHostPath]bool

	hostPaths []string           // the other directories on hosts that Pods write to
	saved     map[state.Key]bool // the claims that have been exported

	// problems lists the data that skein manages but cannot read. Its claims are also in claims.
	problems []*skeinv1.ExportMissing

	// includedTrials has, by project, the ID of a trial whose changes are among the objects.
	includedTrials map[string]string
	// irreversible lists the trials whose earlier objects or data cannot be read.
	irreversible []*projectop.Operation
	// withheld lists the data of those trials that an incomplete backup omits. Its claims are not in claims.
	withheld         []*skeinv1.ExportMissing
	withheldProjects map[string]*skeinv1.ExportMissing // includes those without claims
}

func newInventory() *inventory {
	return &inventory{
		paths: pathRequests{}, savedPaths: map[*skeinv1.PlannedHostPath]bool{}, saved: map[state.Key]bool{},
		includedTrials: map[string]string{}, withheldProjects: map[string]*skeinv1.ExportMissing{},
	}
}

func (inv *inventory) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(inv.warnings, text) {
		inv.warnings = append(inv.warnings, text)
	}
}

// addHostPath notes a directory on a host that is not saved. user is its workload or claim.
func (inv *inventory) addHostPath(path string, user object.Object) {
	if text := path + " of " + describe(user); !slices.Contains(inv.hostPaths, text) {
		inv.hostPaths = append(inv.hostPaths, text)
	}
}

// takeInventory reads the objects at one log index, and checks which data is available.
func (s *Server) takeInventory(ctx context.Context, namespace string) (*inventory, error) {
	inv := newInventory()
	scope, everything, err := s.scopeOf(inv, namespace)
	if err != nil {
		return nil, err
	}

	s.addProjects(inv, scope)
	for _, obj := range scope {
		if isRestorable(obj) {
			inv.objects = append(inv.objects, obj)
			inv.warnHostVolumes(obj)
		}
	}
	s.addClaims(inv, scope, all[*corev1.PersistentVolume](everything))
	s.addImages(ctx, inv, all[*corev1.Pod](scope))
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return inv, nil
}

// scopeOf returns the objects that a backup covers, and the result of currentObjects.
func (s *Server) scopeOf(inv *inventory, namespace string) (scope, everything objects, err error) {
	everything, err = s.currentObjects(inv, namespace)
	if err != nil || namespace == "" {
		return everything, everything, err
	}

	scope = everything.inNamespace(namespace)
	if scope == nil {
		return nil, nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindNamespace, Name: namespace})
	}
	return scope, everything, nil
}

// currentObjects returns the cluster-scoped objects, and those of one namespace or of all. It omits
// the namespaces and custom kinds that are being deleted, and the changes of trials.
func (s *Server) currentObjects(inv *inventory, namespace string) (objects, error) {
	var rows []*state.Row
	s.Cfg.Consensus.Store().Read(func(v state.View) {
		for _, kind := range object.Kinds() {
			switch {
			case !Includes(&kind):
			case kind.Namespaced:
				rows = append(rows, v.List(kind.Name, namespace, "")...)
			default:
				rows = append(rows, v.List(kind.Name, "", "")...)
			}
		}
		rows = append(rows, customRows(v, namespace)...)
		for _, kind := range releaseKinds {
			rows = append(rows, v.List(kind, namespace, "")...)
		}
	})
	rows, err := s.withoutTrials(inv, rows)
	if err != nil {
		return nil, err
	}

	list, err := s.currentSettings()
	if err != nil {
		return nil, err
	}
	links, err := s.currentDockerProjects()
	if err != nil {
		return nil, err
	}
	list = append(list, links...)

	for _, row := range rows {
		if slices.Contains(releaseKinds, row.Key.Kind) {
			continue
		}
		unsealed, err := s.Store.Unsealed(row)
		if err != nil {
			return nil, err
		}
		obj, err := object.DecodeAny(unsealed)
		if err != nil {
			return nil, err
		}
		list = append(list, obj)
	}
	return list.withoutTerminating(), nil
}

// releaseKinds have the objects from before a trial. They are read, but not saved.
var releaseKinds = []string{release.KindHistory, release.KindContent}

// isRestorable reports whether a restore uses an object. Controllers recreate the others.
func isRestorable(obj object.Object) bool {
	switch obj.(type) {
	case *object.Revision, *object.Image:
		return true
	}
	return !manifest.SkipRestore(obj) && !object.HasBuiltinMeta(obj)
}

func (inv *inventory) warnHostVolumes(obj object.Object) {
	template, ok := object.PodTemplateOf(obj)
	if !ok || !object.KindOf(obj).Manifest {
		return
	}
	for _, v := range template.Spec.Volumes {
		switch {
		case v.HostPath != nil && inv.projects[obj.GetNamespace()] != nil: // see addProjects
		case v.HostPath != nil && (isMountedReadOnly(template.Spec, v.Name) || v.HostPath.Type != nil && *v.HostPath.Type == corev1.HostPathSocket):
			// The workload keeps no data there.
		case v.HostPath != nil:
			inv.warn("the hostPath volume %s of %s is not in the backup", v.HostPath.Path, describe(obj))
			inv.addHostPath(v.HostPath.Path, obj)
		case v.NFS != nil:
			inv.warn("the nfs volume %s:%s of %s is not in the backup", v.NFS.Server, v.NFS.Path, describe(obj))
		}
	}
}

func isMountedReadOnly(spec *corev1.PodSpec, volume string) bool {
	return !isWritten(spec, volume) && slices.ContainsFunc(spec.Containers, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume })
	})
}

func (s *Server) addClaims(inv *inventory, scope objects, volumes []*corev1.PersistentVolume) {
	byName := map[string]*corev1.PersistentVolume{}
	for _, v := range volumes {
		byName[v.Name] = v
	}
	mounted := map[string]bool{}
	for _, pod := range all[*corev1.Pod](scope) {
		for _, claim := range core.Claims(pod) {
			key := pod.Namespace + "/" + claim
			mounted[key] = mounted[key] || core.StartedWith(pod, claim)
		}
	}
	for _, claim := range all[*corev1.PersistentVolumeClaim](scope) {
		volume := byName[claim.Spec.VolumeName]
		switch {
		case claim.Spec.VolumeName == "":
		case manifest.SkipRestore(claim): // it is being deleted, or is deleted together with its Pod
		case volume == nil && storage.Provisioned(claim.Spec.VolumeName):
			s.addClaim(inv, claim, nil)
		case volume == nil, backend.BelongsToAnother(volume, claim):
		case storage.IsManual(volume):
			inv.warn("the data of %s is not in the backup: skein does not manage its %s volume %s", describe(claim), sourceOf(volume), volume.Name)
			if path := hostPathOf(volume); path != "" {
				inv.addHostPath(path, claim)
			}
		case storage.OwnershipOf(volume).New && !mounted[claim.Namespace+"/"+claim.Name]:
			// No container has used the claim, so it is restored without data.
		default:
			s.addClaim(inv, claim, volume)
		}
	}
}

func (s *Server) addClaim(inv *inventory, claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) {
	inv.claims = append(inv.claims, claim)
	if problem := s.checkVolume(claim, volume); problem != nil {
		inv.problems = append(inv.problems, problem)
	}
}

// checkVolume returns why a claim's data cannot be read, or nil. volume is nil if it is missing.
func (s *Server) checkVolume(claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) *skeinv1.ExportMissing {
	flag := backend.ExplicitNamespaceFlag(claim.Namespace)
	if volume == nil {
		return &skeinv1.ExportMissing{
			Reason: fmt.Sprintf("the volume of %s is missing", describe(claim)),
			Hint:   fmt.Sprintf("restore its data, or delete it with \"skein delete pvc %s%s\"", claim.Name, flag),
		}
	}

	name := storage.VolumeNode(volume)
	if s.isLost(name) {
		return &skeinv1.ExportMissing{
			Reason: fmt.Sprintf("the data of %s is on node %s, which is lost", describe(claim), name),
			Hint:   fmt.Sprintf("bring the node back, or make sure that it is powered off and run \"skein volume failover %s%s --node-is-off\", which loses any writes that the replica lacks", claim.Name, flag),
		}
	}
	if s.VolumeState(volume).Missing() {
		return &skeinv1.ExportMissing{
			Reason: fmt.Sprintf("the data for %s is missing from node %s", describe(claim), name),
			Hint:   `for details, run "skein status"`,
		}
	}
	return nil
}

// isLost reports whether a node is lost or was removed.
func (s *Server) isLost(name string) bool {
	node, ok := s.Node(name)
	return !ok || core.NodeStatus(node) == "Lost"
}

// hostPathOf returns the directory of a hostPath or local volume, or "".
func hostPathOf(v *corev1.PersistentVolume) string {
	switch {
	case v.Spec.HostPath != nil:
		return v.Spec.HostPath.Path
	case v.Spec.Local != nil:
		return v.Spec.Local.Path
	}
	return ""
}

func sourceOf(v *corev1.PersistentVolume) string {
	switch {
	case v.Spec.NFS != nil:
		return "nfs"
	case v.Spec.HostPath != nil:
		return "hostPath"
	case v.Spec.Local != nil:
		return "local"
	}
	return "external"
}

// addImages locates the pushed images. If a tag was pushed again, the earlier image is included
// only while a Pod runs it or a Pod template names its digest.
func (s *Server) addImages(ctx context.Context, inv *inventory, pods []*corev1.Pod) {
	used := dependencies{keys: map[state.Key]bool{}, images: map[string]bool{}}
	for _, obj := range inv.objects {
		if object.KindOf(obj).Manifest {
			used.add(obj)
		}
	}
	tags := map[string]string{}
	for _, img := range all[*object.Image](inv.objects) {
		if !img.Spec.Registry {
			tags[img.Spec.Reference] = img.Spec.Digest
		}
	}
	for _, pod := range pods {
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			ref := podspec.FamiliarImage(c.Image)
			digest := object.PinnedImage(pod, c.Name)
			if own := object.NamespaceImage(pod.Namespace, ref); tags[own] != "" {
				ref = own
			}
			if current := tags[ref]; digest != "" && current != "" && current != digest && tags[object.EarlierImage(ref, digest)] != "" {
				used.images[digest] = true
				if pod.Annotations[release.AnnotationImageDigests] != "" {
					continue // its template pins the digest
				}
				kind, name := object.WorkloadOf(pod)
				inv.warn("%s %s/%s runs an earlier push of %s, and will run the latest push after a restore; the "+
					"earlier push is saved as %s",
					strings.ToLower(kind), pod.Namespace, name, ref, archiveName(object.EarlierImage(ref, digest)))
			}
		}
	}
	inv.objects = slices.DeleteFunc(inv.objects, func(obj object.Object) bool {
		img, ok := obj.(*object.Image)
		if !ok || img.Spec.Registry {
			return false
		}
		onlyByDigest := strings.Contains(img.Spec.Reference, "@") || imagename.IsFromDocker(img.Spec.Reference)
		return onlyByDigest && !used.images[img.Spec.Digest]
	})
	for _, img := range all[*object.Image](inv.objects) {
		if img.Spec.Registry {
			continue
		}
		layout, err := s.locateImage(ctx, img.Spec)
		if err != nil {
			inv.problems = append(inv.problems, missingImage(img.Spec.Reference, err))
			continue
		}
		inv.images = append(inv.images, layout)
	}
}

func missingImage(reference string, cause error) *skeinv1.ExportMissing {
	return &skeinv1.ExportMissing{
		Image:  reference,
		Reason: fmt.Sprintf("image %s is unavailable: %v", reference, cause),
		Hint:   fmt.Sprintf("push it again, or remove it with \"skein image rm %s\"", reference),
	}
}
