package workloads

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Followers returns a result for each Deployment that gets a new revision because a committed set
// has changed a ConfigMap or Secret. Deployments that are in the set are omitted. The results let
// the user follow the rollouts that a configuration change causes.
func (ru *Rules) Followers(set *request.Set) ([]request.Result, error) {
	if set.DryRun {
		return nil, nil
	}
	changed := set.ChangedConfig
	namespaces := make(map[string]bool)
	var hints []object.Hint
	for key := range changed {
		namespaces[key.Namespace] = true
		hints = append(hints, object.ConfigHint(key.Kind, key.Name))
	}
	var out []request.Result
	for _, ns := range slices.Sorted(maps.Keys(namespaces)) {
		for _, row := range ru.Rows().List(object.KindDeployment, ns, "") {
			if !slices.ContainsFunc(hints, func(hint object.Hint) bool { return object.MayHave(row, hint) }) {
				continue
			}
			d, err := object.Decode[appsv1.Deployment](row)
			if err != nil {
				return nil, err
			}
			if !set.Contains(row.Key) && slices.ContainsFunc(object.ConfigKeys(d), func(key state.Key) bool { return changed[key] }) {
				out = append(out, ru.affectedResult(d, row.Version))
			}
		}
	}
	return out, nil
}

func (ru *Rules) affectedResult(d *appsv1.Deployment, version uint64) request.Result {
	out := request.Result{Key: object.KeyOf(d), Action: request.Follows, Generation: d.Generation, Version: version, Settles: true}
	if missing := object.DesiredRevisionOf(d, ru.Rows().Get, object.ContentHash(ru.Sealer)).Missing; len(missing) > 0 {
		out.Action = "still lacks " + missing[0].Kind + " " + strconv.Quote(missing[0].Name)
		out.Settles = false
	}
	return out
}

// configUsers returns the workloads and standalone Pods whose templates require the given ConfigMap
// or Secret.
func (ru *Rules) configUsers(key state.Key) (out []object.Object, err error) {
	hint := object.ConfigHint(key.Kind, key.Name)
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || !kind.Manifest {
			continue
		}
		for _, row := range ru.Rows().List(kind.Name, key.Namespace, "") {
			if !object.MayHave(row, hint) {
				continue
			}
			obj, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			if template, _ := object.PodTemplateOf(obj); object.BuiltinController(obj) == nil && !ended(obj) && reads(template.Spec, key) {
				out = append(out, obj)
			}
		}
	}
	return out, nil
}

// ended reports whether obj will start no more containers.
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

// startupSpec returns a copy of spec that keeps only the volumes that are mounted with a subPath.
// Like environment variables, those volumes are read only when a container starts.
func startupSpec(spec *corev1.PodSpec) *corev1.PodSpec {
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

// WarnRestartNeeded warns about workloads that keep using the old contents of a changed ConfigMap
// or Secret.
func (ru *Rules) WarnRestartNeeded(set *request.Set, i int) ([]string, error) {
	key := object.KeyOf(set.Out.Objects[i])
	if !set.ChangedConfig[key] || set.Out.Results[i].Action == manifest.Created {
		return nil, nil
	}
	return ru.restartWarnings(set.By, key, set.Out.Objects)
}

// restartWarnings returns a restart hint for each workload that does not pick up a changed
// ConfigMap or Secret automatically. Workloads whose template changes in the same request are
// omitted, because they restart anyway.
func (ru *Rules) restartWarnings(by request.Writer, key state.Key, changed []object.Object) (out []string, err error) {
	all, err := ru.configUsers(key)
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
		if by.KubernetesRollouts && hasChecksum(template.Meta.Annotations) {
			continue // Helm changes the checksum in a later request
		}
		hash := object.TemplateHash(&corev1.PodTemplateSpec{Spec: *template.Spec, ObjectMeta: *template.Meta})
		replaced := slices.ContainsFunc(changed, func(next object.Object) bool {
			t, hasTemplate := object.PodTemplateOf(next)
			return hasTemplate && object.KeyOf(next) == object.KeyOf(obj) && object.TemplateHash(&corev1.PodTemplateSpec{Spec: *t.Spec, ObjectMeta: *t.Meta}) != hash
		})
		scaledToZero := kind.Scale != nil && *kind.Scale(obj) != nil && **kind.Scale(obj) == 0
		if !replaced && !scaledToZero && reads(startupSpec(template.Spec), key) {
			name := kind.Singular + "/" + obj.GetName()
			out = append(out, fmt.Sprintf("%s keeps the old values of %s %q until its Pods restart; to restart them, run: skein rollout restart %s%s",
				name, strings.ToLower(key.Kind), key.Name, name, describe.NamespaceFlag(key.Namespace)))
		}
	}
	return out, nil
}

// hasChecksum reports whether a Pod template has an annotation such as checksum/config, with which
// charts replace Pods when their configuration changes.
func hasChecksum(annotations map[string]string) bool {
	for key := range annotations {
		if strings.HasPrefix(key, "checksum/") {
			return true
		}
	}
	return false
}

// InUseWarning describes how deleting a ConfigMap or Secret affects the workloads that use it. It
// returns "" if no workload does. A workload is ignored if the deleting function returns true for
// its key.
func (ru *Rules) InUseWarning(key state.Key, deleting func(state.Key) bool) (string, error) {
	if key.Kind != object.KindSecret && key.Kind != object.KindConfigMap {
		return "", nil
	}
	all, err := ru.configUsers(key)
	if err != nil {
		return "", err
	}
	var blocked, copied []string
	for _, obj := range all {
		name := object.KindOf(obj).Singular + "/" + obj.GetName()
		d, follows := obj.(*appsv1.Deployment)
		switch {
		case deleting(object.KeyOf(obj)):
		case follows && len(object.ConfigKeys(d)) > 0:
			copied = append(copied, name)
		default:
			blocked = append(blocked, name)
		}
	}
	var effects []string
	if len(blocked) > 0 {
		effects = append(effects, "containers of "+describe.Few(blocked)+" cannot restart until the "+strings.ToLower(key.Kind)+" is recreated")
	}
	if len(copied) > 0 {
		effects = append(effects, describe.Few(copied)+" will keep running with a copy but cannot roll out changes until the "+strings.ToLower(key.Kind)+" is recreated")
	}
	if len(effects) == 0 {
		return "", nil
	}
	return fmt.Sprintf("%s %q is still in use: %s", strings.ToLower(key.Kind), key.Name, strings.Join(effects, "; ")), nil
}
