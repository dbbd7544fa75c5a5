package clusterbackups

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/previews"
	"github.com/skein-dev/skein/consensus/state"
)

// A copy is a namespace that is restored under another name. It runs next to the original, so it must
// not take anything that only one of them can have, and must not act on the original's behalf.

func (r *restore) isCopy() bool { return r.req.GetInto() != "" }

func (r *restore) checkCopy() error {
	from := r.req.GetNamespace()
	into := r.req.GetInto()
	switch {
	case into == "":
	case from == "":
		return backend.BadRequest("a copy requires the namespace to restore")
	case len(validation.IsDNS1123Label(into)) > 0:
		return backend.BadRequest("invalid namespace %.80q: use up to 63 lowercase letters, digits and hyphens", into)
	case into == from:
		return backend.BadRequest("a copy of namespace %s needs another name", from)
	case from == ingress.SystemNamespace || into == ingress.SystemNamespace:
		return backend.BadRequest("namespace %s cannot be part of a copy", ingress.SystemNamespace)
	}
	return nil
}

// writeFirst writes the objects that precede the workloads. A copy is isolated as soon as its namespace
// exists.
func (r *restore) writeFirst(ctx context.Context, saved []*manifest.Saved) error {
	if !r.isCopy() {
		return r.write(ctx, saved)
	}

	next := 1 + slices.IndexFunc(saved, func(s *manifest.Saved) bool { return s.Kind.Name == object.KindNamespace })
	if err := r.write(ctx, saved[:next]); err != nil {
		return err
	}
	if err := r.isolateCopy(ctx); err != nil {
		return err
	}
	return r.write(ctx, saved[next:])
}

func (r *restore) isolateCopy(ctx context.Context) error {
	if !r.isCopy() {
		return nil
	}
	return r.Store.Previews().IsolateCopy(ctx, previews.RestoredCopy{
		Namespace: r.req.GetInto(), Source: r.req.GetNamespace(), AllowEgress: r.req.GetAllowEgress(),
		Created: r.created[state.Key{Kind: object.KindNamespace, Name: r.req.GetInto()}], DryRun: r.dryRun,
	})
}

// shareImage gives the copy an image that only the original's namespace can use.
func (r *restore) shareImage(ctx context.Context, reference string) error {
	owner, name := object.SplitImage(reference)
	img := object.ImageOf(r.Cfg.Consensus.Store(), reference)
	if owner != r.req.GetNamespace() || img == nil {
		return nil
	}
	img.Spec.Reference = object.NamespaceImage(r.req.GetInto(), name)
	if object.ImageOf(r.Cfg.Consensus.Store(), img.Spec.Reference) != nil && !r.req.GetReplace() {
		return nil
	}
	return r.images.Name(ctx, img.Spec)
}

// A copier turns the objects of a namespace into those of its copy.
type copier struct {
	renamer
	target   *corev1.Namespace // as it is after the restore
	storage  storage.Inventory
	hasData  map[string]bool // by claim; true also for data that an incomplete backup lacks
	excluded []state.Key     // the claims that are left out
	notes    []string
}

// selectCopy replaces the objects with those of the copy.
func (r *restore) selectCopy() error {
	saved, err := r.objects.restorable()
	if err != nil {
		return backend.BadRequest("this cluster cannot restore the objects of the backup: %v", err)
	}
	c, err := r.newCopier()
	if err != nil {
		return err
	}
	var out objects
	for _, img := range all[*object.Image](r.objects) {
		out = append(out, img)
	}
	for _, s := range saved { // namespaces precede claims, which precede workloads
		obj, err := c.copy(s)
		if err != nil {
			return err
		}
		if obj != nil {
			out = append(out, obj)
		}
	}
	for _, b := range all[*cluster.BackupSchedule](r.objects) {
		c.notes = append(c.notes, "left out backup schedule "+b.Name+": it backs up the original")
	}
	if !r.req.GetAllowEgress() {
		c.notes = append(c.notes, "isolated namespace "+c.into+": it can reach neither "+c.from+" nor the outside; to allow the outside, add --allow-egress")
	}
	r.objects = out
	r.out.Into = c.into
	r.out.Notes = c.notes
	r.out.Warnings = append(r.out.Warnings, c.envWarnings(out)...)
	return nil
}

func (r *restore) newCopier() (*copier, error) {
	c := &copier{renamer: newRenamer(r.objects, r.req.GetNamespace(), r.req.GetInto()), hasData: map[string]bool{}}
	for _, g := range slices.Concat(r.req.GetGroups(), r.req.GetMissing()) {
		for _, name := range g.GetClaims() {
			c.hasData[name] = c.hasData[name] || g.GetNamespace() == c.from
		}
	}
	volumes, err := listOf[corev1.PersistentVolume](r.Server, object.KindPersistentVolume, "")
	if err != nil {
		return nil, err
	}
	classes, err := listOf[storagev1.StorageClass](r.Server, object.KindStorageClass, "")
	if err != nil {
		return nil, err
	}
	c.storage = storage.Inventory{Volumes: map[string]*corev1.PersistentVolume{}, Classes: map[string]*storagev1.StorageClass{}}
	for _, v := range volumes {
		c.storage.Volumes[v.Name] = v
	}
	for _, class := range classes {
		c.storage.Classes[class.Name] = class
	}
	if row, exists := r.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: c.into}); exists {
		c.target, err = object.Decode[corev1.Namespace](row)
	}
	return c, err
}

func shortName(obj object.Object) string { return object.KindOf(obj).Singular + "/" + obj.GetName() }

// copy returns the copy of an object, or nil if it is left out.
func (c *copier) copy(s *manifest.Saved) (object.Object, error) {
	if _, ok := s.Object.(*corev1.Namespace); ok && c.target != nil {
		return nil, nil // the policies of an existing namespace stay as they are
	}
	obj := s.Original()
	if d, ok := obj.(*appsv1.Deployment); ok && s.Start != nil {
		d.Spec.Template = *s.Start.Revision.Spec.Template.DeepCopy()
		delete(d.Spec.Template.Labels, object.LabelTemplateHash)
		c.notes = append(c.notes, fmt.Sprintf("changed %s: uses revision %d, the last complete one", shortName(d), s.Start.Revision.Spec.Number))
	}
	if reason := c.exclusion(obj); reason != "" {
		if s.Kind.Name == object.KindPersistentVolumeClaim {
			c.excluded = append(c.excluded, s.Key())
		}
		c.notes = append(c.notes, "left out "+shortName(obj)+": "+reason)
		return nil, nil
	}
	name := shortName(obj)
	obj, changes, err := c.rename(obj)
	if err != nil {
		return nil, err
	}
	obj.SetOwnerReferences(nil)
	obj.SetFinalizers(nil)
	changes = append(changes, c.confine(obj)...)
	if len(changes) > 0 {
		c.notes = append(c.notes, "changed "+name+": "+strings.Join(changes, "; "))
	}
	return obj, nil
}

const (
	secretTypeHelmRelease = "helm.sh/release.v1"
	needsOwnVolume        = "it needs a volume that skein does not provision"
)

// exclusion returns why an object is left out, or "".
func (c *copier) exclusion(obj object.Object) string {
	_, isWorkload := object.PodTemplateOf(obj)
	_, isService := obj.(*corev1.Service)
	operated := slices.ContainsFunc(obj.GetOwnerReferences(), func(ref metav1.OwnerReference) bool { return object.IsExtension(ref.APIVersion) })
	switch obj := obj.(type) {
	case *corev1.Namespace:
		return ""
	case *placement.ProjectPlacement:
		return "its host paths belong to the original"
	case *networkingv1.Ingress:
		return "its host names belong to the original"
	case *corev1.Endpoints, *discoveryv1.EndpointSlice: //nolint:staticcheck // users still create Endpoints
		return "its addresses belong to the original"
	case *corev1.Secret:
		if obj.Type == secretTypeHelmRelease || obj.Type == corev1.SecretTypeServiceAccountToken {
			return "it gives access to the original"
		}
	case *rbacv1.RoleBinding:
		if obj.RoleRef.Kind != object.KindRole || !slices.ContainsFunc(obj.Subjects, c.isOwnAccount) {
			return "it binds a role or subjects from outside the namespace"
		}
		if !rbac.IsActive(obj) {
			return "it is inactive"
		}
	case *corev1.PersistentVolumeClaim:
		if name := obj.Spec.VolumeName; name != "" && !storage.Provisioned(name) || !c.hasData[obj.Name] && !c.isProvisioned(obj) {
			return needsOwnVolume
		}
	}
	switch {
	case obj.GetNamespace() == "":
		return "it is cluster-scoped"
	case object.IsCustom(object.KindOf(obj).Name):
		return "its controller could act on the original's hosts, data or backups"
	case operated && (isWorkload || isService):
		return "it belongs to a custom resource"
	case isWorkload:
		return c.workloadExclusion(obj)
	}
	return ""
}

// isProvisioned reports whether a claim without data would get a new volume in the copy.
func (c *copier) isProvisioned(claim *corev1.PersistentVolumeClaim) bool {
	claim = claim.DeepCopy()
	claim.Namespace = c.into
	claim.UID = ""
	claim.Spec.VolumeName = ""
	offer := c.storage.Offer(claim)
	return offer.WaitReason == "" && !slices.ContainsFunc(offer.Volumes, storage.IsManual)
}

func (c *copier) workloadExclusion(obj object.Object) string {
	template, _ := object.PodTemplateOf(obj)
	if template.Spec.HostNetwork {
		return "it uses the ports of its node"
	}
	for _, claim := range c.excluded {
		if usesClaim(obj, claim) {
			return "it uses the claim " + claim.Name
		}
	}
	var templates []corev1.PersistentVolumeClaim
	if set, ok := obj.(*appsv1.StatefulSet); ok {
		templates = slices.Clone(set.Spec.VolumeClaimTemplates)
	}
	for _, v := range template.Spec.Volumes {
		if (v.HostPath != nil || v.NFS != nil && !v.NFS.ReadOnly) && isWritten(template.Spec, v.Name) {
			return "it could write to the original's files in the volume " + v.Name
		}
		if v.Ephemeral != nil && v.Ephemeral.VolumeClaimTemplate != nil {
			templates = append(templates, corev1.PersistentVolumeClaim{Spec: v.Ephemeral.VolumeClaimTemplate.Spec})
		}
	}
	for i := range templates {
		if !c.isProvisioned(&templates[i]) {
			return needsOwnVolume
		}
	}
	for _, p := range object.PrivilegesOf(obj) {
		if !p.AllowedBy(c.target) {
			return fmt.Sprintf("namespace %s does not allow %s", c.into, p.Description())
		}
		if p.Policy == object.AnnotationPrivileged {
			return "it could bypass the isolation with " + p.Description()
		}
	}
	return ""
}

func isWritten(spec *corev1.PodSpec, volume string) bool {
	return slices.ContainsFunc(slices.Concat(spec.InitContainers, spec.Containers), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume && !m.ReadOnly })
	})
}

func (c *copier) isOwnAccount(s rbacv1.Subject) bool {
	return s.Kind == rbacv1.ServiceAccountKind && (s.Namespace == c.from || s.Namespace == "")
}

// confine removes from an object what the copy must not have, and describes the changes.
func (c *copier) confine(obj object.Object) (changes []string) {
	switch obj := obj.(type) {
	case *corev1.Namespace:
		changes = confineNamespace(obj)
		delete(obj.Annotations, core.AnnotationCopyOf) // the original may be a copy itself
		delete(obj.Annotations, core.AnnotationExpires)
		c.target = obj
	case *corev1.Service:
		changes = confineService(obj)
	case *corev1.PersistentVolumeClaim:
		obj.Spec.VolumeName = ""
	case *rbacv1.RoleBinding:
		before := len(obj.Subjects)
		obj.Subjects = slices.DeleteFunc(obj.Subjects, func(s rbacv1.Subject) bool { return !c.isOwnAccount(s) })
		if len(obj.Subjects) < before {
			changes = append(changes, "removed the subjects from outside the namespace")
		}
		for i := range obj.Subjects {
			obj.Subjects[i].Namespace = c.into
		}
	}
	if template, ok := object.PodTemplateOf(obj); ok {
		changes = append(changes, confinePods(template.Spec)...)
	}
	if k := object.KindOf(obj); k.Suspend != nil && (k.Ended == nil || !k.Ended(obj)) {
		*k.Suspend(obj) = new(true)
		changes = append(changes, "suspended")
	}
	return changes
}

// confineNamespace keeps only the labels that restrict Pods. Other labels can admit the namespace to
// NetworkPolicies and Gateways elsewhere.
func confineNamespace(ns *corev1.Namespace) []string {
	var removed []string
	restricts := podsecurity.IsActive(ns) && !podsecurity.GrantsHostAccess(ns)
	for _, key := range slices.Sorted(maps.Keys(ns.Labels)) {
		if key != corev1.LabelMetadataName && !(restricts && strings.HasPrefix(key, podsecurity.LabelEnforce)) {
			delete(ns.Labels, key)
			removed = append(removed, key)
		}
	}
	for _, key := range core.PoliciesIn(ns.Annotations) {
		delete(ns.Annotations, key)
		removed = append(removed, key)
	}
	if len(removed) == 0 {
		return nil
	}
	return []string{"removed " + strings.Join(removed, ", ")}
}

func confineService(svc *corev1.Service) (changes []string) {
	s := &svc.Spec
	if s.Type == corev1.ServiceTypeNodePort || s.Type == corev1.ServiceTypeLoadBalancer {
		s.Type = corev1.ServiceTypeClusterIP
		changes = []string{"not published outside the cluster"}
	} else if len(s.ExternalIPs) > 0 || svc.Annotations[networking.AnnotationPublish] != "" {
		changes = []string{"not published outside the cluster"}
	}
	delete(svc.Annotations, networking.AnnotationPublish)
	delete(svc.Annotations, networking.AnnotationComposePorts)
	s.ExternalIPs = nil
	s.ExternalTrafficPolicy = ""
	s.HealthCheckNodePort = 0
	s.LoadBalancerIP = ""
	s.LoadBalancerClass = nil
	s.LoadBalancerSourceRanges = nil
	s.AllocateLoadBalancerNodePorts = nil
	for i := range s.Ports {
		s.Ports[i].NodePort = 0
	}
	if !networking.Headless(svc) {
		s.ClusterIP = ""
		s.ClusterIPs = nil
	}
	return changes
}

func confinePods(spec *corev1.PodSpec) (changes []string) {
	if spec.PriorityClassName != "" { // it would let the copy preempt other Pods
		changes = append(changes, "removed the priority class "+spec.PriorityClassName)
	}
	spec.PriorityClassName = ""
	spec.Priority = nil
	spec.PreemptionPolicy = nil
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for i := range c.Ports {
			if p := &c.Ports[i]; p.HostPort != 0 {
				changes = append(changes, fmt.Sprintf("removed the host port %d", p.HostPort))
				p.HostPort = 0
				p.HostIP = ""
			}
		}
	}
	return changes
}
