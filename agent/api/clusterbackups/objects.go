package clusterbackups

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// objects holds the objects of a backup. Secrets are not encrypted.
type objects []object.Object

// all returns the objects of one type.
func all[T object.Object](list objects) (out []T) {
	for _, obj := range list {
		if t, ok := obj.(T); ok {
			out = append(out, t)
		}
	}
	return out
}

// isSetting reports whether an object is a backup schedule, a notification target, a DNS zone or a
// project's link with Docker.
func isSetting(obj object.Object) bool {
	kinds := []string{cluster.KindBackupSchedule, cluster.KindNotificationTarget, dnszone.KindName, cluster.KindDockerProject}
	return slices.Contains(kinds, object.KindOf(obj).Name)
}

// write encodes the objects as a Kubernetes List, one per line. The settings are in a field of their
// own, because earlier releases reject items of internal kinds.
func (list objects) write(w io.Writer) error {
	if err := slices.DeleteFunc(slices.Clone(list), isSetting).writeArray(w, `{"apiVersion":"v1","kind":"List","items":`); err != nil {
		return err
	}
	if settings := slices.DeleteFunc(slices.Clone(list), func(obj object.Object) bool { return !isSetting(obj) }); len(settings) > 0 {
		if err := settings.writeArray(w, `,"settings":`); err != nil {
			return err
		}
	}
	_, err := io.WriteString(w, "}\n")
	return err
}

func (list objects) writeArray(w io.Writer, prefix string) error {
	if _, err := io.WriteString(w, prefix+"["); err != nil {
		return err
	}
	separator := "\n"
	for _, obj := range list {
		encoded, err := object.EncodePlaintext(obj)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(w, "%s%s", separator, encoded.GetBody()); err != nil {
			return err
		}
		separator = ",\n"
	}
	_, err := io.WriteString(w, "\n]")
	return err
}

// readObjects decodes what write encoded. A custom object must be of a kind that the backup or the
// cluster defines.
func readObjects(r io.Reader, installed *crd.Set) (objects, error) {
	var list struct{ Items, Settings []json.RawMessage }
	if err := json.NewDecoder(r).Decode(&list); err != nil {
		return nil, backend.BadRequest("read objects from the backup: %v", err)
	}
	definitions := map[schema.GroupKind]string{}
	for _, def := range installed.All() {
		definitions[def.GroupKind()] = def.Name
	}
	out := make(objects, len(list.Items)+len(list.Settings))
	for i, item := range slices.Concat(list.Items, list.Settings) {
		var meta metav1.TypeMeta
		if err := json.Unmarshal(item, &meta); err != nil {
			return nil, backend.BadRequest("read objects from the backup: %v", err)
		}
		kind := object.KindsByName[meta.Kind]
		if name := definitions[meta.GroupVersionKind().GroupKind()]; name != "" {
			kind = object.CustomKind(name, meta)
		} else if kind == nil || kind.Internal && !isSetting(kind.New()) || object.IsExtension(meta.APIVersion) && meta.APIVersion != kind.APIVersion {
			return nil, refuse("upgrade the cluster to the version that created the backup", "the backup contains objects of unknown kind %.60q", meta.Kind)
		}
		out[i] = kind.New()
		if err := json.Unmarshal(item, out[i]); err != nil {
			return nil, backend.BadRequest("read a %s from the backup: %v", kind.Name, err)
		}
		// Definitions precede their objects.
		if d, ok := out[i].(*apiextensionsv1.CustomResourceDefinition); ok && d.Status.AcceptedNames.Kind != "" {
			definitions[schema.GroupKind{Group: d.Spec.Group, Kind: d.Status.AcceptedNames.Kind}] = d.Name
		}
	}
	if err := migrate.Objects(out); err != nil {
		return nil, backend.BadRequest("read objects from the backup: %v", err)
	}
	return out, nil
}

// inNamespace returns a namespace, its objects, and the cluster-scoped objects that they need. It
// returns nil if the list does not have the namespace.
func (list objects) inNamespace(namespace string) objects {
	if !slices.ContainsFunc(all[*corev1.Namespace](list), func(n *corev1.Namespace) bool { return n.Name == namespace }) {
		return nil
	}
	n := dependencies{keys: map[state.Key]bool{{Kind: object.KindNamespace, Name: namespace}: true}, images: map[string]bool{}}
	for _, obj := range list {
		if obj.GetNamespace() == namespace || bindsAccountOf(obj, namespace) || callsServiceIn(obj, namespace) {
			n.add(obj)
		}
	}
	return slices.DeleteFunc(slices.Clone(list), func(obj object.Object) bool { return !n.has(obj) })
}

func bindsAccountOf(obj object.Object, namespace string) bool {
	binding, ok := obj.(*rbacv1.ClusterRoleBinding)
	return ok && slices.ContainsFunc(binding.Subjects, func(s rbacv1.Subject) bool {
		return s.Kind == rbacv1.ServiceAccountKind && s.Namespace == namespace ||
			s.Kind == rbacv1.GroupKind && s.Name == "system:serviceaccounts:"+namespace
	})
}

// dependencies is a set of objects, together with the cluster-scoped objects that they refer to.
type dependencies struct {
	keys   map[state.Key]bool
	images map[string]bool // references and digests

	defaultStorage, defaultPriority, addressPools bool
}

func (n *dependencies) add(obj object.Object) {
	n.keys[object.KeyOf(obj)] = true
	switch obj := obj.(type) {
	case *object.Custom:
		n.addCustom(obj)
	case *corev1.PersistentVolumeClaim:
		n.addClaim(&obj.Spec)
	case *appsv1.StatefulSet:
		for i := range obj.Spec.VolumeClaimTemplates {
			n.addClaim(&obj.Spec.VolumeClaimTemplates[i].Spec)
		}
	case *corev1.Service:
		n.addressPools = n.addressPools || obj.Spec.Type == corev1.ServiceTypeLoadBalancer
	case *networkingv1.Ingress:
		n.keys[state.Key{Kind: object.KindIngressClass, Name: ingress.ClassName(obj)}] = true
	case *rbacv1.RoleBinding:
		n.keys[state.Key{Kind: obj.RoleRef.Kind, Name: obj.RoleRef.Name}] = true
	case *rbacv1.ClusterRoleBinding:
		n.keys[state.Key{Kind: obj.RoleRef.Kind, Name: obj.RoleRef.Name}] = true
	}
	template, ok := object.PodTemplateOf(obj)
	if !ok {
		return
	}
	n.keys[state.Key{Kind: object.KindPriorityClass, Name: template.Spec.PriorityClassName}] = true
	if class := template.Spec.RuntimeClassName; class != nil {
		n.keys[state.Key{Kind: object.KindRuntimeClass, Name: *class}] = true
	}
	n.defaultPriority = n.defaultPriority || template.Spec.PriorityClassName == ""
	for _, v := range template.Spec.Volumes {
		if v.Ephemeral != nil && v.Ephemeral.VolumeClaimTemplate != nil {
			n.addClaim(&v.Ephemeral.VolumeClaimTemplate.Spec)
		}
	}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		ref := podspec.FamiliarImage(c.Image)
		n.images[ref] = true
		n.images[object.NamespaceImage(obj.GetNamespace(), ref)] = true
		if _, digest, ok := strings.Cut(c.Image, "@"); ok {
			n.images[digest] = true
		}
	}
	for _, digest := range object.RequestedDigests(template.Meta.Annotations) {
		n.images[digest] = true
	}
	for _, digest := range object.Pins(obj.GetAnnotations()) {
		n.images[digest] = true
	}
}

func (n *dependencies) addClaim(spec *corev1.PersistentVolumeClaimSpec) {
	n.keys[state.Key{Kind: object.KindPersistentVolume, Name: spec.VolumeName}] = true
	if spec.StorageClassName == nil {
		n.defaultStorage = true
		return
	}
	n.keys[state.Key{Kind: object.KindStorageClass, Name: *spec.StorageClassName}] = true
}

func (n *dependencies) has(obj object.Object) bool {
	if n.keys[object.KeyOf(obj)] {
		return true
	}
	switch obj := obj.(type) {
	case *storagev1.StorageClass:
		// No claim depends on an automatic default, and restoring it would affect the whole cluster.
		return n.defaultStorage && storage.IsDefault(obj) && !storage.IsAutomatic(obj)
	case *schedulingv1.PriorityClass:
		return n.defaultPriority && obj.GlobalDefault
	case *cluster.BackupSchedule:
		return n.keys[state.Key{Kind: object.KindNamespace, Name: obj.Spec.Namespace}]
	case *object.AddressPool:
		return n.addressPools
	case *object.Image:
		return n.images[obj.Spec.Reference] || n.images[obj.Spec.Digest]
	}
	return false
}

// describe names an object for a message, as in "deployment shop/web".
func describe(obj object.Object) string {
	return object.KindOf(obj).Singular + " " + strings.TrimPrefix(obj.GetNamespace()+"/"+obj.GetName(), "/")
}

// summarize joins the first few items of a list.
func summarize(items []string, separator string) string {
	const limit = 5
	if len(items) <= limit {
		return strings.Join(items, separator)
	}
	return fmt.Sprintf("%s%sand %d more", strings.Join(items[:limit], separator), separator, len(items)-limit)
}
