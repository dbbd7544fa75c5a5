package containerspec

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// fileSet holds the files of a volume by path. Later additions overwrite earlier ones.
type fileSet map[string]volume.File

func (s fileSet) add(path string, data []byte, mode, fallback *int32) {
	perm := fs.FileMode(0o644)
	for _, m := range []*int32{fallback, mode} {
		if m != nil {
			perm = fs.FileMode(*m) & fs.ModePerm
		}
	}
	s[path] = volume.File{Path: path, Data: data, Mode: perm}
}

func (s fileSet) list() []volume.File {
	out := make([]volume.File, 0, len(s))
	for _, path := range slices.Sorted(maps.Keys(s)) {
		out = append(out, s[path])
	}
	return out
}

// VolumeFiles returns the desired files of a ConfigMap, Secret, downward API or projected volume.
func VolumeFiles(pod *corev1.Pod, v *corev1.Volume, node NodeContext) ([]volume.File, error) {
	set := fileSet{}
	var err error
	switch {
	case v.ConfigMap != nil:
		err = set.keys(pod, object.KindConfigMap, v.ConfigMap.Name, v.ConfigMap.Items, v.ConfigMap.Optional, v.ConfigMap.DefaultMode, node)
	case v.Secret != nil:
		err = set.keys(pod, object.KindSecret, v.Secret.SecretName, v.Secret.Items, v.Secret.Optional, v.Secret.DefaultMode, node)
	case v.DownwardAPI != nil:
		err = set.downward(pod, v.DownwardAPI.Items, v.DownwardAPI.DefaultMode, node)
	case v.Projected != nil && v.Name == accountVolume:
		err = set.account(pod, v.Projected, node)
	case v.Projected != nil:
		err = set.projected(pod, v.Projected, node)
	default:
		err = errors.New("unknown volume type")
	}
	return set.list(), err
}

func (s fileSet) projected(pod *corev1.Pod, p *corev1.ProjectedVolumeSource, node NodeContext) error {
	for i := range p.Sources {
		src := &p.Sources[i]
		var err error
		switch {
		case src.ConfigMap != nil:
			err = s.keys(pod, object.KindConfigMap, src.ConfigMap.Name, src.ConfigMap.Items, src.ConfigMap.Optional, p.DefaultMode, node)
		case src.Secret != nil:
			err = s.keys(pod, object.KindSecret, src.Secret.Name, src.Secret.Items, src.Secret.Optional, p.DefaultMode, node)
		case src.DownwardAPI != nil:
			err = s.downward(pod, src.DownwardAPI.Items, p.DefaultMode, node)
		case src.ServiceAccountToken != nil:
			err = s.token(pod, src.ServiceAccountToken, p.DefaultMode, node)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// keys adds the keys of a ConfigMap or Secret that items selects, or all keys if items is empty.
func (s fileSet) keys(pod *corev1.Pod, kind, name string, items []corev1.KeyToPath, optional *bool, mode *int32, node NodeContext) error {
	src, err := node.sources().source(kind, pod, name)
	if errors.Is(err, errNoSource) && isTrue(optional) {
		return nil
	}
	if err != nil {
		return err
	}
	if len(items) == 0 {
		for key, value := range src.GetData() {
			s.add(key, value, nil, mode)
		}
		return nil
	}
	for _, item := range items {
		value, found := src.GetData()[item.Key]
		switch {
		case found:
			s.add(item.Path, value, item.Mode, mode)
		case !isTrue(optional):
			return fmt.Errorf("%s %q in namespace %q has no key %q", kind, manifestName(pod, name), pod.Namespace, item.Key)
		}
	}
	return nil
}

func (s fileSet) downward(pod *corev1.Pod, items []corev1.DownwardAPIVolumeFile, mode *int32, node NodeContext) error {
	for i := range items {
		item := &items[i]
		var text string
		switch {
		case item.ResourceFieldRef != nil:
			var err error
			if text, err = resourceField(pod, nil, item.ResourceFieldRef, node.Machine); err != nil {
				return err
			}
		case item.FieldRef != nil && item.FieldRef.FieldPath == "metadata.labels":
			text = formatMap(pod.Labels)
		case item.FieldRef != nil && item.FieldRef.FieldPath == "metadata.annotations":
			text = formatMap(pod.Annotations)
		case item.FieldRef != nil:
			text = field(pod, item.FieldRef.FieldPath, node)
		}
		s.add(item.Path, []byte(text), item.Mode, mode)
	}
	return nil
}

// formatMap formats labels or annotations as Kubernetes does: one per line, with quoted values.
func formatMap(m map[string]string) string {
	lines := make([]string, 0, len(m))
	for _, key := range slices.Sorted(maps.Keys(m)) {
		lines = append(lines, fmt.Sprintf("%s=%q", key, m[key]))
	}
	return strings.Join(lines, "\n")
}

func ReadEnv(list []string) *Variables {
	v := &Variables{values: map[string]string{}}
	for _, kv := range list {
		name, value, _ := strings.Cut(kv, "=")
		v.set(name, value)
	}
	return v
}

func VolumeNamed(pod *corev1.Pod, name string) *corev1.Volume {
	for i := range pod.Spec.Volumes {
		if pod.Spec.Volumes[i].Name == name {
			return &pod.Spec.Volumes[i]
		}
	}
	return nil
}

// SubPath returns the path within its volume that m mounts, or "" for the whole volume.
func SubPath(m *corev1.VolumeMount, env *Variables) (string, error) {
	sub := m.SubPath
	if m.SubPathExpr != "" {
		sub = env.expand(m.SubPathExpr)
		if strings.Contains(sub, "$(") {
			return "", fmt.Errorf("subPathExpr %q references an unset variable", m.SubPathExpr)
		}
	}
	if sub == "" {
		return "", nil
	}
	if path.IsAbs(sub) || !filepath.IsLocal(sub) {
		return "", errors.New("subPath must be a relative path inside the volume")
	}

	sub = path.Clean(sub)
	if sub == "." {
		return "", nil
	}
	return sub, nil
}

func MountOptions(m *corev1.VolumeMount, readOnly, host bool) []string {
	out := []string{"rbind", "rprivate"}
	if m.MountPropagation != nil && *m.MountPropagation == corev1.MountPropagationHostToContainer {
		out[1] = "rslave"
	}
	switch {
	case !readOnly:
		out = append(out, "rw")
	case m.RecursiveReadOnly != nil && *m.RecursiveReadOnly != corev1.RecursiveReadOnlyDisabled:
		out = append(out, "ro", "rro")
	default:
		out = append(out, "ro")
	}
	if !host {
		out = append(out, "nodev")
	}
	return out
}

func EmptyDir(pod *corev1.Pod, e *corev1.EmptyDirVolumeSource) volume.Empty {
	out := volume.Empty{Memory: e.Medium == corev1.StorageMediumMemory, Owner: VolumeOwner(pod)}
	if out.Memory {
		out.Size = podMemoryLimit(pod) // the volume cannot hold more than the Pod's memory limit
		if e.SizeLimit != nil && (out.Size == 0 || e.SizeLimit.Value() < out.Size) {
			out.Size = e.SizeLimit.Value()
		}
	}
	return out
}

// podMemoryLimit returns the sum of the memory limits of a Pod's containers or, if larger, the
// limit of one init container plus its sidecars. It returns 0 if any container has no limit.
func podMemoryLimit(pod *corev1.Pod) int64 {
	limits := pod.Spec.DeepCopy()
	for _, list := range [][]corev1.Container{limits.InitContainers, limits.Containers} {
		for i := range list {
			if list[i].Resources.Limits.Memory().IsZero() {
				return 0
			}
			list[i].Resources.Requests = list[i].Resources.Limits
		}
	}
	return podspec.Requests(limits).Memory
}

// VolumeOwner returns the ownership that fsGroup gives to the Pod's volumes.
func VolumeOwner(pod *corev1.Pod) volume.Owner {
	s := pod.Spec.SecurityContext
	if s == nil || s.FSGroup == nil {
		return volume.Owner{}
	}
	return volume.Owner{
		Group:      *s.FSGroup,
		OnMismatch: s.FSGroupChangePolicy != nil && *s.FSGroupChangePolicy == corev1.FSGroupChangeOnRootMismatch,
	}
}

// FileOwner returns the owner for those files of a volume that are not world-readable. It returns
// nil if root owns them.
func FileOwner(pod *corev1.Pod, volume string) (*container.Owner, error) {
	ids, err := podspec.FileOwner(pod.Annotations, volume)
	if ids == nil || err != nil {
		return nil, err
	}
	return &container.Owner{UID: ids[0], GID: ids[1]}, nil
}

// ManualVolume returns the mount parameters of a manually provisioned volume.
func ManualVolume(pod *corev1.Pod, v *core.PodVolume) volume.Manual {
	m := v.Manual
	out := volume.Manual{Name: v.ID, Path: m.Path, Kind: volume.HostType(m.Type)}
	if m.Grouped {
		out.Owner = VolumeOwner(pod)
	}
	if m.Server != "" {
		out.NFS = &volume.NFS{Server: m.Server, Options: m.Options, ReadOnly: m.ReadOnly}
	}
	return out
}
