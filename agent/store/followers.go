package store

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

// followers are the Deployments that make a new revision because the contents of the
// ConfigMaps and Secrets in changed are others, less those that the request names: whoever
// changes a ConfigMap wants to hear how its Pods take it.
func (s *Store) followers(changed map[state.Key]bool, named func(state.Key) bool) ([]Result, error) {
	spaces := make(map[string]bool)
	var hints []object.Hint
	for key, is := range changed {
		if is {
			spaces[key.Namespace] = true
			hints = append(hints, object.ConfigHint(key.Kind, key.Name))
		}
	}
	var out []Result
	for _, ns := range slices.Sorted(maps.Keys(spaces)) {
		for _, row := range s.state().List(object.KindDeployment, ns, "") {
			if !slices.ContainsFunc(hints, func(hint object.Hint) bool { return object.MayHave(row, hint) }) {
				continue
			}
			d, err := object.Decode[appsv1.Deployment](row)
			if err != nil {
				return nil, err
			}
			if !named(row.Key) && slices.ContainsFunc(object.ConfigKeys(d), func(key state.Key) bool { return changed[key] }) {
				out = append(out, s.follower(d, row.Version))
			}
		}
	}
	return out, nil
}

func (s *Store) follower(d *appsv1.Deployment, version uint64) Result {
	out := Result{Key: object.KeyOf(d), Action: Follows, Generation: d.Generation, Version: version, Settles: true}
	if lacks := object.WantRevision(d, s.state().Get, object.ContentHash(s.cfg.Sealer)).Missing; len(lacks) > 0 {
		out.Action, out.Settles = "still lacks "+lacks[0].Kind+" "+strconv.Quote(lacks[0].Name), false
	}
	return out
}

// readers are the workloads, and Pods by themselves, whose templates name a ConfigMap or Secret that must
// be there.
func (s *Store) readers(of state.Key) (out []object.Object, err error) {
	hint := object.ConfigHint(of.Kind, of.Name)
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || !kind.Manifest {
			continue
		}
		for _, row := range s.state().List(kind.Name, of.Namespace, "") {
			if !object.MayHave(row, hint) {
				continue
			}
			obj, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			if template, _ := object.PodTemplateOf(obj); metav1.GetControllerOfNoCopy(obj) == nil && !ended(obj) && reads(template.Spec, of) {
				out = append(out, obj)
			}
		}
	}
	return out, nil
}

// ended tells whether an object starts no container any more.
func ended(obj object.Object) bool {
	if ended := object.KindOf(obj).Ended; ended != nil {
		return ended(obj)
	}
	return obj.GetDeletionTimestamp() != nil
}

func reads(spec *corev1.PodSpec, key state.Key) (found bool) {
	podspec.EachConfig(spec, func(kind string, name *string, optional *bool) {
		found = found || kind == key.Kind && *name == key.Name && (optional == nil || !*optional)
	})
	return found
}

// atStart is what containers read when they start, and never again: variables, and mounts of a subPath.
func atStart(spec *corev1.PodSpec) *corev1.PodSpec {
	out := *spec
	out.Volumes = slices.DeleteFunc(slices.Clone(spec.Volumes), func(v corev1.Volume) bool {
		for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
			for _, m := range c.VolumeMounts {
				if m.Name == v.Name && (m.SubPath != "" || m.SubPathExpr != "") {
					return false
				}
			}
		}
		return true
	})
	return &out
}

// tellRestart names the workloads of a set that go on with the old contents of a ConfigMap or Secret.
func (s *Store) tellRestart(set *applySet, i int) ([]string, error) {
	key := object.KeyOf(set.out.Objects[i])
	if !set.changedConfig[key] || set.out.Results[i].Action == manifest.Created {
		return nil, nil
	}
	return s.restarts(key, set.out.Objects)
}

// restarts says how the workloads get the new contents of a ConfigMap or Secret that roll out none by
// themselves. Those that get another template in the same request start anew by that.
func (s *Store) restarts(key state.Key, changed []object.Object) (out []string, err error) {
	all, err := s.readers(key)
	if err != nil {
		return nil, err
	}
	for _, obj := range all {
		kind := object.KindOf(obj)
		follows := kind.Name == object.KindDeployment && obj.GetAnnotations()[object.AnnotationConfig] != object.ConfigLive
		if follows || kind.Pods.RollOut != object.Yes {
			continue
		}
		template, _ := object.PodTemplateOf(obj)
		hash := object.TemplateHash(&corev1.PodTemplateSpec{Spec: *template.Spec, ObjectMeta: *template.Meta})
		replaced := slices.ContainsFunc(changed, func(next object.Object) bool {
			t, makes := object.PodTemplateOf(next)
			return makes && object.KeyOf(next) == object.KeyOf(obj) && object.TemplateHash(&corev1.PodTemplateSpec{Spec: *t.Spec, ObjectMeta: *t.Meta}) != hash
		})
		off := kind.Scale != nil && *kind.Scale(obj) != nil && **kind.Scale(obj) == 0
		if !replaced && !off && reads(atStart(template.Spec), key) {
			name := kind.Singular + "/" + obj.GetName()
			out = append(out, fmt.Sprintf("%s keeps the old values of %s %q until its Pods start anew: skein rollout restart %s%s",
				name, strings.ToLower(key.Kind), key.Name, name, option(key.Namespace)))
		}
	}
	return out, nil
}

// Readers says what becomes of the workloads that name a ConfigMap or Secret once that is deleted; empty:
// there are none. Those in going are deleted with it.
func (s *Store) Readers(key state.Key, going func(state.Key) bool) (string, error) {
	if key.Kind != object.KindSecret && key.Kind != object.KindConfigMap {
		return "", nil
	}
	all, err := s.readers(key)
	if err != nil {
		return "", err
	}
	var wait, copied []string
	for _, obj := range all {
		name := object.KindOf(obj).Singular + "/" + obj.GetName()
		d, follows := obj.(*appsv1.Deployment)
		switch {
		case going(object.KeyOf(obj)):
		case follows && len(object.ConfigKeys(d)) > 0:
			copied = append(copied, name)
		default:
			wait = append(wait, name)
		}
	}
	var told []string
	if len(wait) > 0 {
		told = append(told, "containers of "+some(wait)+" cannot start again until it is back")
	}
	if len(copied) > 0 {
		told = append(told, some(copied)+" runs on with a copy, and rolls out no change until it is back")
	}
	if len(told) == 0 {
		return "", nil
	}
	return fmt.Sprintf("%s %q is still needed: %s", strings.ToLower(key.Kind), key.Name, strings.Join(told, "; ")), nil
}
